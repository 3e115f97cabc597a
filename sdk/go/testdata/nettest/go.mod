module nettest

go 1.27

replace agent.internal/homing => ../..

require (
	agent.internal/homing v0.0.0-00010101000000-000000000000
	golang.org/x/net v0.65.0
)
