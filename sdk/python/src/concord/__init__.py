"""The client library of Concord. Start with Client, or with AsyncClient in a program that uses asyncio."""

from ._blocking import Client, Job, Leadership, Lease, Live, Lock, Queue, Registration, Watch
from ._client import AsyncClient
from ._errors import (
    AccessError,
    ClosedError,
    ConcordError,
    ConditionFailedError,
    LockHeldError,
    LostError,
    PositionLostError,
    QuotaError,
    SchemaError,
    SettingsError,
    UnavailableError,
)
from ._keys import Condition, Delete, Entry, Fence, Get, Operation, OperationResult, Put, TxnResult
from ._live import AsyncLive
from ._locks import AsyncLeadership, AsyncLease, AsyncLock, Leader
from ._queues import AsyncJob, AsyncQueue
from ._services import AsyncRegistration, Instance
from ._watch import AsyncWatch, Batch, Change

__all__ = [
    "AccessError",
    "AsyncClient",
    "AsyncJob",
    "AsyncLeadership",
    "AsyncLease",
    "AsyncLive",
    "AsyncLock",
    "AsyncQueue",
    "AsyncRegistration",
    "AsyncWatch",
    "Batch",
    "Change",
    "Client",
    "ClosedError",
    "ConcordError",
    "Condition",
    "ConditionFailedError",
    "Delete",
    "Entry",
    "Fence",
    "Get",
    "Instance",
    "Job",
    "Leader",
    "Leadership",
    "Lease",
    "Live",
    "Lock",
    "LockHeldError",
    "LostError",
    "Operation",
    "OperationResult",
    "PositionLostError",
    "Put",
    "Queue",
    "QuotaError",
    "Registration",
    "SchemaError",
    "SettingsError",
    "TxnResult",
    "UnavailableError",
    "Watch",
]
