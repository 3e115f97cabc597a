module agent.internal/homing

go 1.27
