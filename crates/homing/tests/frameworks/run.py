"""An ADK orchestrator uses Strands, Mastra and ADK agents, with the lines of the A2A guide.

`run.py FOLDER` keeps the homes and logs in that empty folder. It runs `$HOMING_BIN`, and the
frameworks in `$HOMING_FRAMEWORK_TOOLS`, in network namespaces that have no route out.
"""

import json
import os
import shlex
import shutil
import sys
import time
from functools import partial
from pathlib import Path

import guide
from hosts import BRIDGE, TOOLS, Host, daemon_in, isolate, until
from model import Json, Model, chunks
from orchestrator import PORT, Question, post

HERE = Path(__file__).resolve().parent
# The host and the service of each specialist.
AGENTS = {
    "writer": ("worker", "a2a"),
    "billing": ("billing", "a2a"),
    "flights": ("travel", "flights"),
    "hotels": ("travel", "hotels"),
}
LONG_TASK_SECONDS = 60
# A stop gives up on a task after 15 s if it sees nobody waiting for it.
UNWATCHED_SECONDS = 20
STARTED = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:4.0f} s  {text}", flush=True)


def expect(got: object, wanted: object) -> None:
    assert got == wanted, f"got {got!r} instead of {wanted!r}"


def written(agent: str, release: str, question: str) -> str:
    """Returns an agent's whole answer. Strands ends its own with a newline."""
    return "".join(chunks(f"{agent} {release}", question)) + ("\n" if agent == "writer" else "")


class Story:
    def __init__(self) -> None:
        self.model = Model(BRIDGE)
        relay = daemon_in(Path("relay").absolute()).start_relay(BRIDGE)
        self.planner = self.host("planner", "adk")
        self.planner.daemon.start("--hostname", "planner", "--relay", relay)
        self.planner.daemon.until("wait", "online")
        self.planner.run("homing fleet create team")
        self.token = self.planner.run("homing fleet invite team").strip()
        self.worker = self.host("worker", "strands")
        self.billing = self.host("billing", "adk")
        self.travel = self.host("travel", "mastra")

    def host(self, name: str, framework: str) -> Host:
        variables = {
            "RELEASE": "v1",
            "OPENAI_BASE_URL": f"{self.model.url}/v1",
            "OPENAI_API_KEY": "made-up-key",
            "GOOGLE_GEMINI_BASE_URL": self.model.url,
            "GOOGLE_API_KEY": "made-up-key",
        }
        return Host(name, framework, variables)

    def join(self, host: Host, name: str) -> None:
        host.daemon.start("--hostname", name, "--join", self.token)
        host.daemon.until("ping", "planner", "--count", "1")

    def deploy(self, host: Host, heading: str, port: int) -> None:
        """Follows the guide's section on a framework."""
        serve, *exposures = guide.commands(heading)
        host.save(guide.files(heading))
        host.serve(serve, port)
        for command in exposures:
            host.run(command)

    def deploy_mastra(self, host: Host) -> None:
        agents = (HERE / "agents/mastra.ts").read_text()
        package = json.loads((TOOLS / "mastra/package.json").read_text()) | {"type": "module"}
        host.save({"src/mastra/index.ts": agents, "package.json": json.dumps(package)})
        (host.folder / "node_modules").symlink_to(TOOLS / "mastra/node_modules")
        self.deploy(host, "Mastra, with two agents", 4111)

    def ask(self, agent: str, release: str, question: str) -> None:
        expect(Question(self.planner, agent, question).answer(), written(agent, release, question))

    def start_specialists(self) -> None:
        for host in (self.worker, self.billing, self.travel):
            self.join(host, host.name)
        shutil.copy(HERE / "agents/strands.py", self.worker.folder / "agent.py")
        self.deploy(self.worker, "Strands", PORT)
        shutil.copy(HERE / "agents/adk.py", self.billing.folder / "agent.py")
        self.deploy(self.billing, "Google ADK", 8000)
        self.deploy_mastra(self.travel)
        say("four agents are exposed on three hosts")

    def start_orchestrator(self) -> None:
        """Starts it once for the whole story, on the port of the Strands agent."""
        self.planner.save({"planner/agent.py": guide.files("Call it from ADK")["agent.py"]})
        self.planner.run("adk telemetry disable")
        commands = "\n".join(guide.commands("Call it from ADK"))
        self.planner.serve(f"{commands} --port {PORT}", PORT)

    def each_agent_answers(self) -> None:
        for agent in AGENTS:
            self.ask(agent, "v1", f"question for_{agent}")
        say("each answers the orchestrator")

    def the_shell_gets_the_same_answers(self) -> None:
        for agent, (peer, service) in AGENTS.items():
            question = f"question shell_{agent}"
            reply = self.planner.daemon.json("a2a", "call", peer, "--service", service, question)
            expect(reply["text"], written(agent, "v1", question))
            question = f"question shell_stream_{agent}"
            call = ["homing", "a2a", "call", peer, "--service", service, "--stream", question]
            printed = self.planner.run(shlex.join(call))
            expect(printed, written(agent, "v1", question).removesuffix("\n") + "\n")
        say("each answers `a2a call`")

    def each_agent_is_found(self) -> None:
        def hosts_with(agent: str) -> list[str]:
            hits = json.loads(self.planner.daemon.run("find", agent, "--json").stdout or "{}")
            return [hit["name"] for hit in hits.get("hits", [])]

        for agent, (peer, _) in AGENTS.items():
            expect(until(f"{agent} is found", partial(hosts_with, agent)), [peer])

    def answers_stream(self) -> None:
        for agent in ("writer", "flights"):
            text = f"question streamed_{agent}"
            rest = self.model.hold(text)
            question = Question(self.planner, agent, text)
            expect(question.first_chunk(), chunks(f"{agent} v1", text)[0])
            rest.set()
            expect(question.answer(), written(agent, "v1", text))
        say("the first chunk arrives before the model has finished")

    def a_question_waits_for_a_redeployment(self) -> None:
        self.billing.run("homing down")
        self.billing.daemon.process.wait()
        self.billing.kill_servers()
        self.billing.variables["RELEASE"] = "v2"
        self.billing.serve(guide.commands("Google ADK")[0], 8000)
        question = Question(self.planner, "billing", "question while_down")
        # This gives the question time to find the host down.
        time.sleep(2)
        self.billing.daemon.start()
        expect(question.answer(), written("billing", "v2", "question while_down"))
        say("a question to a host that is down is answered by its next release")

    def strands_is_redeployed(self) -> None:
        """Deploys the release that pushes, behind the running daemon."""
        serve, expose_webhook, _ = guide.commands("Push notifications")
        self.planner.serve(shlex.join(["python", str(HERE / "webhook.py")]), 8080)
        self.planner.run(expose_webhook)
        self.worker.kill_servers()
        self.worker.save(guide.files("Push notifications"))
        self.worker.variables["RELEASE"] = "v2"
        self.worker.serve(serve, PORT)
        self.ask("writer", "v2", "question redeployed")
        say("the redeployed Strands agent answers")

    def mastra_returns_elsewhere(self) -> None:
        self.travel.lose_power()
        spare = self.host("spare", "mastra")
        shutil.copy(self.travel.daemon.home / "identity.json", spare.daemon.home)
        spare.variables["RELEASE"] = "moved"
        self.join(spare, "travel")
        self.deploy_mastra(spare)
        for agent in ("flights", "hotels"):
            self.ask(agent, "moved", f"question moved_{agent}")
        say("both Mastra agents answer from another host")

    def pushed(self, task_id: str) -> str:
        """Waits until a task's completion has been pushed, and returns its answer."""

        def completion() -> Json | None:
            file = self.planner.folder / "pushed.jsonl"
            lines = file.read_text().split("\n")[:-1] if file.exists() else []
            own = (task for task in map(json.loads, lines) if task["id"] == task_id)
            return next((task for task in own if task["status"]["state"] == "completed"), None)

        artifacts = until(f"task {task_id} is pushed", completion)["artifacts"]
        return "".join(part["text"] for artifact in artifacts for part in artifact["parts"])

    def a_long_task_is_pushed(self) -> None:
        """The Mastra host is replaced meanwhile.

        ADK has no webhook and asks for no notifications, so its host subscribes to the task.
        """
        text = "question long"
        rest = self.model.hold(text)
        question = Question(self.planner, "writer", text)
        question.first_chunk()
        end = time.monotonic() + LONG_TASK_SECONDS
        webhook = {"url": "http://hooks.planner.agent.internal/"}
        params = {"taskId": question.task_id, "pushNotificationConfig": webhook}
        request = {"jsonrpc": "2.0", "id": 1, "method": "tasks/pushNotificationConfig/set"}
        url = self.planner.run("homing url worker a2a").strip()
        reply = self.planner.run(post(url, {**request, "params": params}))
        assert "result" in json.loads(reply), reply
        self.mastra_returns_elsewhere()
        time.sleep(max(0, end - time.monotonic()))
        rest.set()
        expect(question.answer(), written("writer", "v2", text))
        expect(self.pushed(question.task_id), written("writer", "v2", text))
        say("the orchestrator's task of a minute is answered and pushed")

    def a_stop_waits_for_a_push(self) -> None:
        """Sends the guide's task, which has neither a stream nor a caller that polls."""
        rest = self.model.hold("question 1")
        self.planner.save({"task.json": guide.files("Push notifications")["task.json"]})
        task = json.loads(self.planner.run(guide.commands("Push notifications")[-1]))["result"]
        stop = self.worker.start("homing down --grace 5m")
        time.sleep(UNWATCHED_SECONDS)
        assert stop.poll() is None, "`down` has not waited for the task; see worker.log"
        rest.set()
        expect(self.pushed(task["id"]), written("writer", "v2", "question 1"))
        until("`down` ends", lambda: stop.poll() is not None)
        expect(stop.returncode, 0)
        say("a task is pushed from a host that is stopping")

    def no_question_ran_twice(self) -> None:
        expect(sorted(self.model.questions), sorted(set(self.model.questions)))


def main() -> None:
    isolate()
    os.chdir(sys.argv[1])
    story = Story()
    story.start_specialists()
    story.start_orchestrator()
    story.each_agent_answers()
    story.the_shell_gets_the_same_answers()
    story.each_agent_is_found()
    story.answers_stream()
    story.a_question_waits_for_a_redeployment()
    story.strands_is_redeployed()
    story.a_long_task_is_pushed()
    story.a_stop_waits_for_a_push()
    story.no_question_ran_twice()


if __name__ == "__main__":
    main()
