"""Times each AMQP method, HTTP route and command. docs/internals/contributing.md describes `tools/bench operations`."""
