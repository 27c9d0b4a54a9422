package userinput

import "strings"

// Nearest returns the most similar candidate for a misspelled s: the one with the fewest
// letters to change, where case is ignored, and - and _ are equal. It returns "" if more than
// about one letter in four differs: then s is another word.
func Nearest(s string, candidates []string) string {
	near, least := "", (len(s)+2)/4+1
	for _, c := range candidates {
		if d := distance(Fold(s), Fold(c)); d < least {
			near, least = c, d
		}
	}
	return near
}

// Fold returns a name as settings are spelled: in lower case, and with - in place of _.
func Fold(s string) string { return strings.ReplaceAll(strings.ToLower(s), "_", "-") }

// distance returns the number of letters that must be changed, added or removed to turn a into
// b. Two transposed letters count as one.
func distance(a, b string) int {
	var before []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		next := make([]int, len(b)+1)
		next[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			next[j+1] = min(row[j+1]+1, next[j]+1, row[j]+cost)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], before[j-1]+1)
			}
		}
		before, row = row, next
	}
	return row[len(b)]
}
