package controller

import (
	"testing"

	"github.com/attunekv/attune/controller/enginetest"
)

// AnswerLater has the node's engine answer some requests later.
func AnswerLater(t testing.TB, c *Config) { c.Hooks.Wrap = enginetest.AnswerLater(t) }

// ConfigFor is testConfig.
var ConfigFor = testConfig

// Seeds returns how many scripts to run: short, or full in the long run.
func Seeds(short, full int) int { return shortOr(short, full) }
