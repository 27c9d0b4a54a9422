package controller

import "testing"

// AnswerLater has the node's engine answer some requests later.
func AnswerLater(t testing.TB, c *Config) { c.wrap = answerLater(t) }

// Seeds returns how many scripts to run: short, or full in the long run.
func Seeds(short, full int) int { return shortOr(short, full) }
