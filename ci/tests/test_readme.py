"""Runs the commands of README.md as a reader would, so that they stay correct.

A fenced block marked `sh serve` is one command that is started in the background and must print its ready line. It runs
in a directory that has only a link to tools/. A block marked `sh install` is then run in this clone, and cargo installs
into a temporary directory. Both use the same release build. If OUZEL_BIN names a binary, nothing is built, and that
binary is used. Blocks marked `sh run` are run in order in one shell, in the directory of the broker. Blocks marked only
`sh` are not run. Uses the default ports if they are free, and other free ports otherwise.
"""
import contextlib
import os
import re
import shlex
import signal
import socket
import subprocess
import tempfile

from harness import command, dependencies, install

READY = re.compile(r"ouzel ready .*native=(\S+) admin=(\S+)")
ADMIN, NATIVE_PORT = "127.0.0.1:9191", 9192
COMMANDS_S_MAX = 600


def main():
    parser = command.parser("ci/readme", __doc__, keep=False, profile=False, skips=False)
    parser.add_argument("--list", action="store_true", help="print the commands instead of running them")
    parser.add_argument("file", nargs="?", default=os.path.join(command.ROOT, "README.md"), help="another document (default: README.md)")
    asked = parser.parse_args()
    installation, serve, commands = ("".join(re.findall(rf"^```sh {kind}\n(.*?)^```", install.contents(asked.file), re.MULTILINE | re.DOTALL))
                                     for kind in ("install", "serve", "run"))
    if asked.list:
        print(serve + installation + commands, end="")
        return 0
    if not commands:
        raise SystemExit(f"ci/readme: no command to run in {asked.file}")
    if os.environ.get("OUZEL_BIN"):
        serve = serve.replace("tools/run", f"{shlex.quote(command.ouzel('release'))} serve")
    # The commands of the tour use curl.
    command.prepared("install_programs", "curl:curl")
    cached = contextlib.nullcontext() if os.environ.get("OUZEL_BIN") else dependencies.cached("release")
    with cached, tempfile.TemporaryDirectory() as place:
        return run(asked.file, serve, installation, commands, place)


def put_binary(installation, place):
    """Makes `bin/ouzel` in this directory."""
    binary = os.path.join(place, "bin", "ouzel")
    if not installation or os.environ.get("OUZEL_BIN"):
        os.mkdir(os.path.dirname(binary))
        os.symlink(command.ouzel("release"), binary)
        print(f"ci/readme: installing nothing, using {os.readlink(binary)}")
        return
    done = subprocess.run(["bash", "-exc", installation], cwd=command.ROOT, env={**os.environ, "CARGO_INSTALL_ROOT": place})
    if done.returncode or not os.path.exists(binary):
        raise SystemExit("ci/readme: the installation has failed")


def run(document, serve, installation, commands, place):
    options = {"cwd": os.path.join(place, "empty"), "env": {**os.environ, "PATH": f"{place}/bin:{os.environ['PATH']}"}}
    os.mkdir(options["cwd"])
    os.symlink(os.path.join(command.ROOT, "tools"), os.path.join(options["cwd"], "tools"))
    # A profile of the user must not send the commands to another cluster.
    options["env"] |= {"XDG_CONFIG_HOME": place, "OUZEL_PROFILE": ""}
    broker = None
    try:
        if serve:
            print(f"+ {serve}", end="")
            broker, commands = start(serve, commands, options)
        put_binary(installation, place)
        # The commands are run from a file, so that no command reads the next ones as its input.
        with open(os.path.join(place, "commands"), "w") as file:
            file.write(commands)
        status = subprocess.run(["timeout", "--kill-after=10", str(COMMANDS_S_MAX), "bash", "-euxo", "pipefail", file.name],
                                stdin=subprocess.DEVNULL, **options).returncode
    finally:
        if broker:
            # The broker has a process group of its own. Only that group is ended.
            os.killpg(broker.pid, signal.SIGTERM)
            broker.wait()
    print(f"ci/readme: a command of {document} ended with exit code {status}" if status else f"ci/readme: every command of {document} passed")
    return int(status != 0)


def start(serve, commands, options):
    """Starts the broker. Returns it, and the commands with its admin port."""
    environment, ports = dict(options["env"]), {}
    with socket.socket() as probe:
        if probe.connect_ex(("127.0.0.1", NATIVE_PORT)) == 0:
            # Another program listens on the default port. The commands get the ports from the environment.
            ports = {f"OUZEL_{name}": "127.0.0.1:0" for name in ("NATIVE", "KAFKA", "ADMIN")}
    broker = subprocess.Popen(["bash", "-c", serve], stdout=subprocess.PIPE, text=True, start_new_session=True,
                              **{**options, "env": {**environment, **ports}})
    try:
        line = broker.stdout.readline()
        ready = READY.match(line)
        if not ready:
            raise SystemExit(f"ci/readme: the broker did not become ready, it said: {line or 'nothing'}")
    except BaseException:
        os.killpg(broker.pid, signal.SIGKILL)
        raise
    print(line, end="")
    if ports:
        options["env"] |= {"OUZEL_BOOTSTRAP": ready[1], "OUZEL_ADMIN": ready[2]}
        commands = commands.replace(ADMIN, ready[2])
    return broker, commands
