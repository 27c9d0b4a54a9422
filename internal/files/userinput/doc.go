// Package userinput parses input typed by people: text in the encodings of their editors, sizes, and
// misspelled names. It also quotes the words that they are advised to type.
package userinput
