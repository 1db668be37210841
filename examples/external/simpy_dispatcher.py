"""A SimPy model asks an agent which of three unequal machines gets each job.   pip install simpy"""

import random
import statistics

import simpy
from gymnasium import spaces

import slipstream as ss

RATES, ARRIVALS, JOBS = (1.0, 0.5, 0.2), 1.2, 200


def shift(episode=None):
    """Simulate one shift, at random without an episode; returns the mean time that a job takes."""
    clock, times = simpy.Environment(), []
    machines = [simpy.Resource(clock) for _ in RATES]

    def queues():
        return [machine.count + len(machine.queue) for machine in machines]

    def job(i):
        arrived = clock.now
        with machines[i].request() as turn:
            yield turn
            yield clock.timeout(random.expovariate(RATES[i]))
        times.append(clock.now - arrived)

    def dispatcher():
        reward = None
        for _ in range(JOBS):
            clock.process(job(episode.act(queues(), reward) if episode else random.randrange(len(RATES))))
            yield clock.timeout(random.expovariate(ARRIVALS))
            reward = -sum(queues())
        if episode:
            episode.end(queues(), reward, truncated=True)

    clock.process(dispatcher())
    clock.run()
    return statistics.mean(times)


with ss.Agent(spaces.Box(0, JOBS, (3,)), spaces.Discrete(3), total_steps=30_000, run="runs/dispatcher") as agent:
    while agent.training:
        shift(agent.episode())
    trained = statistics.mean(shift(agent.episode()) for _ in range(10))
print(f"mean time of a job: trained {trained:.1f}, random {statistics.mean(shift() for _ in range(10)):.1f}")
