package controller

import (
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/replica"
)

// Programs that were written against release 0.4.0 contain such lines.
var (
	_ = Config{Eviction: replica.None}
	_ interface {
		FetchMissing(context.Context, *replica.Save, func([]byte, attune.Item) error) (int64, error)
	} = consistency.Repairing(nil)
)
