package main

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var data = flag.String("data", "", "folder with real *.log files for TestCountsAgreeWithASecondCount")

// patterns find level and component in a line that is well-formed, and share nothing with the parsers.
var patterns = map[form]*regexp.Regexp{
	formApache:    regexp.MustCompile(`^\[[^]]+\] \[(\w+)\] +\[?(\S+?):?(?:\s|\]|$)`),
	formHDFS:      regexp.MustCompile(`^\d{6} \d{6} \d+ ([A-Z]+) ([^ :]+):`),
	formZooKeeper: regexp.MustCompile(`^[-\d]{10} [\d:,]{12} - ([A-Z]+) +\[.*?:([\w$.]+)@[\d?]+\] - `),
}

// For real logs: go test ./examples/logpipe -run SecondCount -data FOLDER.
func TestCountsAgreeWithASecondCount(t *testing.T) {
	dir := *data
	if dir == "" {
		dir = t.TempDir()
		file(t, dir, "apache.log", apacheLines)
		file(t, dir, "hdfs.log", hdfsLines)
		file(t, dir, "zookeeper.log", zooKeeperLines)
	}
	paths, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	var lines uint64
	levels, components := map[countRow]uint64{}, map[countRow]uint64{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		for l := range strings.Lines(string(text)) {
			lines++
			for f, p := range patterns {
				if m := p.FindStringSubmatch(l); m != nil {
					levels[countRow{Form: f, Name: m[1]}]++
					components[countRow{Form: f, Name: m[2]}]++
				}
			}
		}
	}
	byName := func(rows []countRow) map[countRow]uint64 {
		m := map[countRow]uint64{}
		for _, r := range rows {
			m[countRow{Form: r.Form, Name: r.Name}] = r.Lines
		}
		return m
	}
	got := runWith(t, nil, append([]string{"--json"}, paths...)...).report(t)
	require.Equal(t, lines, got.Account.Read)
	require.Equal(t, levels, byName(got.Levels))
	require.Equal(t, components, byName(got.Components))
}
