"""Spreads jobs over workers, which may be offline, and prints the results."""

import argparse
import itertools

import homing


def main(workers: list[str], texts: list[str]) -> None:
    with homing.sync.connect() as me:
        jobs = zip(itertools.cycle(workers), texts)
        pending = {me.send(worker, {"count_words": text}).id: text for worker, text in jobs}
        print(f"queued {len(pending)} jobs", flush=True)
        for result in me.inbox(follow=True):
            match result.json:
                case {"job": str(job), "words": words}:
                    if job in pending:  # A job that ran twice has two results.
                        print(f"{result.sender.name}: {words} words in {pending.pop(job)!r}")
                    result.ack()
            if not pending:
                break


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("workers", type=lambda names: names.split(","), help="comma-separated")
    parser.add_argument("texts", nargs="+")
    main(**vars(parser.parse_args()))
