"""Plays random AMQP programs on two set-ups, and compares what clients see. docs/internals/comparison.md says more."""
