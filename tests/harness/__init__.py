"""What the Python tests share. docs/internals/contributing.md explains how to write and run a case."""
from .broker import BUILD, CTL, DUMP, PERF, PROGRAM, ROOT, Broker, DidNotStart
from .checks import DEADLINE_S, Fail, check, holds_within, is_readable, need, parameter, skip, until
from .http_client import Http, Response, quote
from .listing import cases, steps
from .ports import free_port, free_ports
from .process import Process

__all__ = ["BUILD", "CTL", "DEADLINE_S", "DUMP", "PERF", "PROGRAM", "ROOT", "Broker", "DidNotStart", "Fail", "Http",
           "Process", "Response", "cases", "check", "free_port", "free_ports", "holds_within", "is_readable",
           "need", "parameter", "quote", "skip", "steps", "until"]
