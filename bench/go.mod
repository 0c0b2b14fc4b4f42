module github.com/sedabus/seda/bench

go 1.27.0

replace github.com/sedabus/seda => ../

require (
	github.com/sedabus/seda v0.0.0-00010101000000-000000000000
	github.com/stretchr/testify v1.12.1
)

require (
	go.yaml.in/yaml/v3 v3.0.6 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/time v0.16.0 // indirect
)
