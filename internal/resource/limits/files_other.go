//go:build !unix

package limits

import "math"

// OpenFiles returns how many descriptors this process may have. This system has no such limit.
func OpenFiles() int { return math.MaxInt32 }
