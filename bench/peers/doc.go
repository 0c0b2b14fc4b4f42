// Package peers runs the workloads of the bench module on other libraries that
// move work inside a process, and on the staged bus as it is often written.
//
// The table of the bench module measures them with
//
//	go run ./cmd/table --set peers
//
// Each is set up so that it is bounded and loses nothing while the process runs,
// which is not the default of all of them. What it promises with that is less than
// the bus promises, or something else:
//
//	goroutine-bus  a locked list a stage, a goroutine for each burst of 16; an id and
//	               a map of contents for each message, and a callback if it has several
//	               stages to visit; bounded; no retries
//	watermill      GoChannel without persistence: a copy and an acknowledgement for each
//	               message, redelivered if refused; no order; a window bounds it from outside
//	pond           a pool a stage with a bounded queue; callers wait; no retries
//	ants           a pool a stage without a queue; callers wait; order is not kept
//	protoactor     actors with bounded mailboxes, as many as the concurrency; order for each
//	               actor; restarted after a panic
//	nats           a server in this process without a listener; at most once; a window from
//	               outside keeps it from dropping for slow consumers
//
// None of them keeps an account, knows deadlines or priorities, or says how long
// work has waited.
package peers
