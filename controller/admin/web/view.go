package web

import (
	"github.com/attunekv/attune/internal/report/health"
	"github.com/attunekv/attune/internal/report/status"
)

// View is the response to /api/node.
type View struct {
	status.Summary
	status.History
	Fill health.Fill `json:"fill"`
}

// ViewOf returns the view of a controller, or nil if its status lacks a section.
func ViewOf(c status.Controller) *View {
	if c.Summary == nil || c.History == nil {
		return nil
	}
	return &View{*c.Summary, *c.History, health.Filled(c.Summary)}
}

// PeerView is the status that a controller reported, or why there is none.
type PeerView struct {
	Name  string `json:"name"`
	Error string `json:"error"`
	View  *View  `json:"view"` // null with an Error
	// Last is the last successful response of the controller. It is set only together with Error.
	Last *View `json:"last,omitempty"`
}
