package cluster

import (
	"context"
	"fmt"
	"io"
)

// Limit sets the longest accepted body of a kind, in bytes, instead of [DefaultLimit]. A
// peer that sends a longer one is disconnected.
func Limit(bytes int) HandleOption {
	return func(limit *int) { *limit = min(bytes, MaxFrame) }
}

// HandleOption is an option of a handler.
type HandleOption func(limit *int)

func limitOf(options []HandleOption) int {
	limit := DefaultLimit
	for _, o := range options {
		o(&limit)
	}
	return limit
}

func checkKind(kind byte) {
	if kind < MinKind {
		panic(fmt.Sprintf("cluster: kind %d is reserved", kind))
	}
}

type frameHandler struct {
	limit   int
	fn      func(from uint64, body []byte)
	borrows bool // see [Bus.HandleBorrowed]
}

type callHandler struct {
	limit int
	fn    func(ctx context.Context, from uint64, body []byte) ([]byte, error)
}

type streamHandler struct {
	limit int
	fn    func(ctx context.Context, from uint64, request []byte, w io.Writer) error
}
