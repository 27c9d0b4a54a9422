package limits

import (
	"testing"
	"testing/fstest"
)

const (
	mountV2 = "30 22 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
	mountV1 = "35 31 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n" +
		"41 31 0:38 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
)

func system(groups, mounts string, files map[string]string) fstest.MapFS {
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(groups)}, "proc/self/mountinfo": {Data: []byte(mounts)}}
	for name, content := range files {
		root["sys/fs/cgroup/"+name] = &fstest.MapFile{Data: []byte(content + "\n")}
	}
	return root
}

func TestMemory(t *testing.T) {
	for _, c := range []struct {
		name, groups, mounts string
		files                map[string]string
		want                 int64
	}{
		{"no cgroups", "", "", nil, 0},
		{"v2 without a limit", "0::/\n", mountV2, map[string]string{"memory.max": "max"}, 0},
		{"v2 in a namespace", "0::/\n", mountV2, map[string]string{"memory.max": "400", "memory.high": "max"}, 400},
		{"v2 with memory.high", "0::/\n", mountV2, map[string]string{"memory.max": "400", "memory.high": "300"}, 300},
		{"v2 with a smaller parent", "0::/a/b:c\n", mountV2, map[string]string{"a/memory.max": "200", "a/b:c/memory.max": "400", "z/memory.max": "1"}, 200},
		{"v2 outside the namespace", "0::/../a\n", mountV2, map[string]string{"memory.max": "400"}, 0},
		{"v1 without a limit", "4:memory:/a\n0::/\n", mountV1, map[string]string{"memory/a/memory.limit_in_bytes": "9223372036854771712"}, 0},
		{"v1", "5:cpu:/z\n4:memory:/a\n0::/\n", mountV1, map[string]string{"memory/a/memory.limit_in_bytes": "400", "memory/z/memory.limit_in_bytes": "1"}, 400},
		{"v1 in a container", "4:memory:/docker/x\n", "35 31 0:32 /docker/x /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
			map[string]string{"memory/memory.limit_in_bytes": "400"}, 400},
		{"v1 with a hidden parent", "4:cpu,memory:/pod/x\n", `35 31 0:32 /pod/x /sys/fs/cgroup/a\040b ro - cgroup cgroup rw,cpu,memory`,
			map[string]string{"a b/memory.limit_in_bytes": "400", "a b/memory.stat": "cache 1\nhierarchical_memory_limit 300"}, 300},
		{"v1 of another container", "4:memory:/docker/xy\n", "35 31 0:32 /docker/x /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
			map[string]string{"memory/memory.limit_in_bytes": "400"}, 0},
	} {
		if got := memory(system(c.groups, c.mounts, c.files)); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func FuzzMemory(f *testing.F) {
	f.Add("0::/a\n", mountV2, "400")
	f.Add("4:memory:/\n", mountV1, "-1")
	f.Fuzz(func(t *testing.T, groups, mounts, limit string) {
		files := map[string]string{"a/memory.max": limit, "memory/memory.limit_in_bytes": limit}
		if got := memory(system(groups, mounts, files)); got < 0 || got >= unlimited {
			t.Errorf("got %d", got)
		}
	})
}

func TestReadMemoryReplacesTheFormerLimit(t *testing.T) {
	lastMemory.Store(new(int64(1)))
	if before, now, after := Memory(), ReadMemory(), Memory(); before != 1 || now == 1 || after != now {
		t.Errorf("the limit was %d, is read as %d, and is then %d", before, now, after)
	}
}
