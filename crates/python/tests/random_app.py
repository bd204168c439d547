"""Random nests of joins, races and timeouts, whose steps have the same name and often end together."""

import asyncio
import contextlib
import random
import time

import tiebeam
from tiebeam import Wf

app = tiebeam.App()


def work(seed: int) -> int:
    # Real threads make the order of outcomes differ from run to run.
    time.sleep(random.choice([0, 0, 0.001]))
    if seed % 7 == 0:
        raise tiebeam.Permanent(str(seed))
    return seed


async def follow(wf: Wf, seed: int, depth: int, course: list[str]) -> None:
    """Do the plan `seed`, and note each outcome when the code gets it."""
    chance = random.Random(seed)
    seeds = [chance.getrandbits(32) for _ in range(3)]

    def inner(count: int):
        return [follow(wf, seed, depth - 1, course) for seed in seeds[:count]]

    match chance.randrange(7) if depth else chance.randrange(7, 12):
        case 0:
            for seed in seeds[:2]:
                await follow(wf, seed, depth - 1, course)
        case 1:
            await asyncio.gather(*inner(3))
        case 2:
            done, pending = await asyncio.wait(map(asyncio.create_task, inner(3)), return_when=asyncio.FIRST_COMPLETED)
            for task in pending:
                task.cancel()
            course.append(f"{len(done)} won")
        case 3:
            async for _ in wf.as_completed(inner(3)):
                course.append("next")
        case 4:
            permits = asyncio.Semaphore(2)

            async def limited(seed: int) -> None:
                async with permits:
                    await follow(wf, seed, depth - 1, course)

            async with asyncio.TaskGroup() as tasks:
                for seed in seeds:
                    tasks.create_task(limited(seed))
        case 5:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(follow(wf, seeds[0], depth - 1, course), chance.randint(1, 2))
        case 6:
            try:
                await follow(wf, seeds[0], depth - 1, course)
            finally:
                course.append(f"finally {await wf.call(work, 7 * seed + 1)}")
        case 7:
            await wf.sleep(chance.randrange(3))
            course.append(f"slept {seed}")
        case 8:
            course.append(f"{wf.patched(str(seed % 3))} {await wf.now()}")
        case _:
            try:
                course.append(str(await wf.call(work, seed)))
            except tiebeam.StepFailed as error:
                course.append(str(error))


def keep(course: list[str]) -> list[str]:
    return course


@app.workflow
async def plan(wf: Wf, seed: int) -> bool:
    """Return whether the last run has taken the course of the first."""
    course: list[str] = []
    await follow(wf, seed, 3, course)
    mine = list(course)
    first = await wf.call(keep, mine)
    await wf.receive("end")
    return first == mine


if __name__ == "__main__":
    app.run()
