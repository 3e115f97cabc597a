apiVersion: v2
name: homing
description: Relays and a registry for Homing agents
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
