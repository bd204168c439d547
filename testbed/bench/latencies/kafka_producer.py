"""Writes with librdkafka in batches as small as those of Java's client, and prints the acknowledged megabytes a second."""

import argparse
import random
import sys
import time

from confluent_kafka import KafkaError, KafkaException, Message, Producer

VALUE = random.Random(0).randbytes(8000)
PATIENCE_S = 90


def fail(error: KafkaError | None, _: Message) -> None:
    raise KafkaException(error)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server")
    parser.add_argument("topic")
    parser.add_argument("partitions", type=int)
    parser.add_argument("records", type=int)
    arguments = parser.parse_args()

    settings = {"batch.size": 16384, "linger.ms": 0, "delivery.report.only.error": True, "log_level": 0}
    producer = Producer({"bootstrap.servers": arguments.server, "on_delivery": fail, **settings})

    def write(records: int) -> None:
        for number in range(records):
            producer.produce(arguments.topic, VALUE, partition=number % arguments.partitions)
        if producer.flush(PATIENCE_S):
            sys.exit("records were not acknowledged")

    # Connects to all leaders.
    write(arguments.partitions)

    began = time.monotonic()
    write(arguments.records)
    print(arguments.records * len(VALUE) / 1e6 / (time.monotonic() - began))


if __name__ == "__main__":
    main()
