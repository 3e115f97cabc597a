"""Runs the jobs that arrive as messages. Kill it at any point: no job is lost."""

import asyncio

import homing


async def main() -> None:
    async with homing.connect() as me:
        print(f"{me.name} is waiting for jobs", flush=True)
        async for job in me.inbox(follow=True):
            match job.json:
                case {"count_words": str(text)}:
                    await me.send(job.sender, {"job": job.id, "words": len(text.split())})
                    # Acknowledge last, so that a crash repeats the job instead of dropping it.
                    await job.ack()


if __name__ == "__main__":
    asyncio.run(main())
