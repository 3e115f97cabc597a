module bench

go 1.27

require agent.internal/homing v0.0.0

replace agent.internal/homing => ../../sdk/go
