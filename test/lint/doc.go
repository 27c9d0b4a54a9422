// Package lint has the tests that check the repository rather than the program: the imports between packages, the style
// of code and of log lines, the links and names in the manual, the build on other systems, and the Makefile's check of
// the Go release.
//
// For example, a new package fails TestImportsGoDownOnly until the table in imports_test.go says what it may import.
// It then fails TestDesignPageDrawsThePackages until the tree in docs/design.md has a line for it.
package lint
