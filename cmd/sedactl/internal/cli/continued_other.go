//go:build !unix

package cli

import "os"

// continued tells of nothing: there is no job control here.
func continued() (again <-chan os.Signal, stop func()) { return nil, func() {} }
