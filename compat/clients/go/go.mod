module fencepost.example/driver

go 1.27

require (
	fencepost.example/fencepost v0.12.0
	github.com/bsm/redislock v0.10.0
	github.com/redis/go-redis/v9 v9.24.1
)

require (
	github.com/BurntSushi/toml v1.4.1-0.20240526193622-a339e1f7089c // indirect
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/exp/typeparams v0.0.0-20231108232855-2478ac86f678 // indirect
	golang.org/x/mod v0.41.0 // indirect
	golang.org/x/sync v0.23.0 // indirect
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/tools v0.51.0 // indirect
	honnef.co/go/tools v0.8.2 // indirect
)

replace fencepost.example/fencepost => ../../../clients/go

tool honnef.co/go/tools/cmd/staticcheck
