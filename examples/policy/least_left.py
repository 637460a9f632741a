#!/usr/bin/env python3
"""A best-fit scheduling policy: chooses the host with the least capacity left after placement.

    pip install grpcio grpcio-tools
    python3 examples/policy/least_left.py 127.0.0.1:7070
    mainstay config set scheduler.program 127.0.0.1:7070

It may hang, crash or return invalid hosts: the scheduler then decides itself. To try it without any effect, set scheduler.shadow_program
in place of scheduler.program and look at `mainstay sched shadow`.
"""

import sys
from concurrent import futures
from pathlib import Path
from typing import Any

import grpc

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "proto"))
messages, services = grpc.protos_and_services("mainstay/scheduler/policy/v1/policy.proto")


class LeastLeft(services.PolicyServiceServicer):  # type: ignore[name-defined, misc]  # Generated at run time.
    """Best fit: Johnson's rule for packing bins, over all resources at once."""

    def Choose(self, request: Any, context: grpc.ServicerContext) -> Any:
        return messages.ChooseResponse(scores=[self.score(request, at) for at in range(len(request.hosts))])

    def score(self, request: Any, at: int) -> float:
        """From 0, for a nearly empty host, to 1, for one that the server fills completely."""
        left: list[float] = [
            (column.free[at] - request.resources[column.resource]) / max(column.size[at], 1)
            for column in request.columns
        ]
        return 1 - sum(left) / max(len(left), 1)


def main() -> None:
    address = sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:7070"
    server = grpc.server(futures.ThreadPoolExecutor(max_workers=4))
    services.add_PolicyServiceServicer_to_server(LeastLeft(), server)
    server.add_insecure_port(address)
    server.start()
    print(f"choosing hosts at {address}", flush=True)
    server.wait_for_termination()


if __name__ == "__main__":
    main()
