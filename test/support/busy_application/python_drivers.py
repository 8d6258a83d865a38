"""python_drivers.py asyncpg|psycopg: runs the statements on standard input with that driver and its pool. See README.md."""

import asyncio
import itertools
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from typing import Any

Message = dict[str, Any]
# The number of a connection, and a function that runs a statement on that connection.
Borrowed = tuple[int, Callable[[str, list[Any]], Awaitable[list[Any]]]]

_turns = itertools.count()


class Asyncpg:
    def __init__(self, size: int, **address: Any):
        import asyncpg

        self.pool = asyncpg.create_pool(min_size=size, max_size=size, **address)

    @asynccontextmanager
    async def borrow(self, transaction: bool, reply: Message) -> AsyncIterator[Borrowed]:
        async with self.pool.acquire() as connection:
            async with connection.transaction() if transaction else nullcontext():
                yield connection.get_server_pid(), lambda sql, parameters: connection.fetch(sql, *parameters)
            reply["reset"] = True


class Psycopg:
    def __init__(self, size: int, database: str, **address: Any):
        from psycopg.rows import dict_row
        from psycopg_pool import AsyncConnectionPool

        self.pool = AsyncConnectionPool(min_size=size, open=False, kwargs=address | {"dbname": database, "row_factory": dict_row})

    @asynccontextmanager
    async def borrow(self, transaction: bool, reply: Message) -> AsyncIterator[Borrowed]:
        """By default psycopg runs everything in a transaction, which the pool ends."""
        async with self.pool.connection() as connection:

            async def fetch(sql: str, parameters: list[Any]) -> list[Any]:
                cursor = await connection.execute(sql, parameters)
                return await cursor.fetchall() if cursor.description else []

            yield connection.info.backend_pid, fetch


_DRIVERS: dict[str, type[Asyncpg] | type[Psycopg]] = {"asyncpg": Asyncpg, "psycopg": Psycopg}


async def answer(driver: Asyncpg | Psycopg, request: Message) -> None:
    reply: Message = {"id": request["id"], "results": []}
    try:
        async with driver.borrow(request["transaction"], reply) as (number, fetch):
            reply |= {"connection": number, "turn": next(_turns)}
            for statement in request["statements"]:
                rows = await fetch(statement["sql"], statement["parameters"])
                reply["results"].append([{column: str(value) for column, value in row.items()} for row in rows])
    except Exception as error:
        reply["error"] = {"sqlstate": getattr(error, "sqlstate", None), "message": repr(error)}
    print(json.dumps(reply), flush=True)


async def main() -> None:
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    opened, answering = AsyncExitStack(), set()
    async for line in lines:
        request = json.loads(line)
        if "open" in request:
            del request["open"]["tls"]  # both drivers use TLS if the server has it
            driver = _DRIVERS[sys.argv[1]](**request["open"])
            await opened.enter_async_context(driver.pool)
            print("{}", flush=True)
        elif "close" in request:
            await opened.aclose()
            print("{}", flush=True)
        else:
            task = asyncio.create_task(answer(driver, request))
            answering.add(task)  # the event loop keeps only a weak reference
            task.add_done_callback(answering.discard)


if __name__ == "__main__":
    asyncio.run(main())
