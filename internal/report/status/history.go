package status

import "time"

// History is the recent past of a controller.
type History struct {
	SampledAt []int64             `json:"sampled_at"` // unix milliseconds, oldest first
	Samples   map[string][]Figure `json:"samples"`    // by the name of the figure
	Events    []Event             `json:"events"`     // newest first
}

// Event is a line of the log, or several that are alike. Time and Text come from the newest line.
type Event struct {
	Time    time.Time `json:"time"`
	Level   string    `json:"level"`
	Text    string    `json:"text"`
	Times   int       `json:"times"`            // how many lines
	Since   time.Time `json:"since,omitzero"`   // the time of the first of several
	Shards  []int     `json:"shards,omitempty"` // the shards that the lines name, in ascending order
	Message string    `json:"-"`                // Text without the fields
}
