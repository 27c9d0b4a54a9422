// Package typed parses input typed by people: text in the encodings of their editors, sizes, and
// misspelled names.
package typed
