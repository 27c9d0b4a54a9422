package memcached_test

import (
	"testing"

	"github.com/attunekv/attune/kvadapter/internal/kvtest"
)

func TestMain(m *testing.M) { kvtest.Main(m) }
