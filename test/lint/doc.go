// Package lint has the tests that check the repository rather than the program: the imports between packages, the style
// of code and of log lines, the links, names and metrics in the manual, the build on other systems, and the Makefile's check of
// the Go release.
//
// For example, TestImportsGoDownOnly fails if the replica imports an engine, which lies in the layer above it.
package lint
