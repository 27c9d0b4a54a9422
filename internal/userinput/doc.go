// Package userinput parses input typed by people: text in the encodings of their editors, sizes, and
// misspelled names.
package userinput
