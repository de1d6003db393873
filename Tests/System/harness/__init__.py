"""What all system tests share. Nothing here needs pytest, so the benchmarks use it too. Each peer has a module of its own."""

from .cluster import Cluster
from .node import Node
from .ports import free_port, is_listening
from .process import PROGRAMS, ROOT, VARVE, Process, run
from .waiting import PATIENCE, wait
from .web import get

__all__ = [
    "PATIENCE",
    "PROGRAMS",
    "ROOT",
    "VARVE",
    "Cluster",
    "Node",
    "Process",
    "free_port",
    "get",
    "is_listening",
    "run",
    "wait",
]
