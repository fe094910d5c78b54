"""Installs clients and tools at their pinned versions, each kind in its own directory below target/clients.

Installed ones are used again. Missing ones are requested from their registry once, without retries. If a kind cannot be
installed, it gives its reason, and the checks that need it fail.
"""
import contextlib
import functools
import hashlib
import os
import shutil
import subprocess
import sys

from harness import command

KAFKA = "4.4.0"
PYPI = ("confluent-kafka==2.16.1", "kafka-python==3.0.12", "aiokafka==0.14.0",
        # Codecs for the two clients that bring none.
        "python-snappy==0.7.3", "cramjam==2.14.0", "lz4==4.4.5", "zstandard==0.25.0")
# Kafka's clients, tools and broker.
MAVEN = (f"org.apache.kafka:kafka_2.13:{KAFKA}", f"org.apache.kafka:kafka-tools:{KAFKA}")
# kafkajs has gzip only. The other codecs are public packages. These are pure JavaScript or WebAssembly, or bring their
# binary in the package.
NPM = ("kafkajs@2.2.4", "kafkajs-snappy@1.1.0", "lz4-napi@2.10.0", "zstd-codec@0.1.5")
MICROMAMBA = "https://conda.anaconda.org/conda-forge/linux-64/micromamba-2.3.3-0.tar.bz2"
MICROMAMBA_SHA256 = "e7274528ceb9c20d048a428d6c22d7e02e268f8ffb762c4c365422347c8b8ba2"

HOSTS = os.path.join(command.ROOT, "ci", "harness", "hosts")
INSTALL_S_MAX = 240
# Time limit for a registry that does not respond.
REACH_S_MAX = 60


class Unavailable(Exception):
    """The reason why something cannot be installed here."""


def once(method):
    """Raises the same refusal again for the next client that needs the same kind, without another request."""
    @functools.wraps(method)
    def asked(self, *kind):
        key = (method.__name__, *kind)
        if key in self.refused:
            raise self.refused[key]
        try:
            return method(self, *kind)
        except Unavailable as why:
            self.refused[key] = why
            raise
    return asked


class Installed:
    def __init__(self):
        self.root = os.path.abspath(os.path.join(command.TARGET, "clients"))
        self.log = f"{self.root}.log"
        self.refused = {}
        os.makedirs(self.root, exist_ok=True)

    def path(self, *parts):
        return os.path.join(self.root, *parts)

    @once
    def python(self, kind="python", packages=PYPI):
        """Returns the interpreter of an environment that has these packages from PyPI."""
        interpreter = self.path(kind, "bin", "python")
        with self.fresh(kind, *packages) as missing:
            if missing:
                self.run(["python3", "-m", "venv", self.path(kind)])
                self.run([interpreter, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--retries", "0",
                          "--timeout", str(REACH_S_MAX), "--only-binary", ":all:", *packages])
        return interpreter

    def use(self, *kind):
        """Continues with the interpreter of such an environment: starts this suite again if it runs with another one.
        """
        interpreter = self.python(*kind)
        if sys.prefix != os.path.dirname(os.path.dirname(interpreter)):
            os.execv(interpreter, [interpreter, *sys.orig_argv[1:]])

    @once
    def conda(self, kind, packages):
        """Returns the directory with the programs of these packages from conda-forge."""
        with self.fresh(kind, *packages) as missing:
            if missing:
                self.run([shutil.which("micromamba") or self.micromamba(), "create", "--yes", "--quiet", "--prefix", self.path(kind, "env"),
                          "--override-channels", "--channel", "conda-forge", *packages])
        return self.path(kind, "env", "bin")

    @once
    def micromamba(self):
        """Returns the path of the program that installs packages of conda-forge."""
        if os.uname().machine != "x86_64":
            raise Unavailable("micromamba is not installed; see https://mamba.readthedocs.io")
        command.prepared("install_programs", "curl:curl", "bzip2:bzip2")
        with self.fresh("micromamba", MICROMAMBA) as missing:
            if missing:
                archive = self.path("micromamba", "package.tar.bz2")
                self.run(["curl", "--fail", "--silent", "--show-error", "--location", "--output", archive, MICROMAMBA])
                with open(archive, "rb") as file:
                    if hashlib.sha256(file.read()).hexdigest() != MICROMAMBA_SHA256:
                        raise Unavailable(f"{MICROMAMBA} does not match its checksum")
                self.run(["tar", "--extract", "--file", archive, "--directory", self.path("micromamba"), "bin/micromamba"])
        return self.path("micromamba", "bin", "micromamba")

    @once
    def jars(self, kind="java", artifacts=MAVEN):
        """Returns the directory with these jars from Maven Central, and with all that they need."""
        need("java")
        need("mvn")
        text, pom, jars = pom_of(artifacts), self.path(kind, "pom.xml"), self.path(kind, "jars")
        with self.fresh(kind, text) as missing:
            if missing:
                with open(pom, "w") as file:
                    file.write(text)
                self.run(["mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={jars}", "-DincludeScope=runtime",
                          "-Dmaven.wagon.http.retryHandler.count=0", "-Daether.connector.http.retryHandler.count=0",
                          f"-Daether.connector.connectTimeout={REACH_S_MAX * 1000}"])
        return jars

    def compiled(self, name, source, *kind, services=(), parts=()):
        """Returns the class path of a Java program that uses the jars of this kind. `services` are pairs of an
        interface and its class. `parts` are further source files.
        """
        jars = self.jars(*kind)
        need("javac")
        with self.fresh(name, jars, *map(contents, (source, *parts)), repr(services)) as missing:
            if missing:
                self.run(["javac", "-nowarn", "-cp", os.path.join(jars, "*"), "-d", self.path(name), source, *parts])
                os.makedirs(self.path(name, "META-INF", "services"))
                for interface, implementation in services:
                    with open(self.path(name, "META-INF", "services", interface), "w") as file:
                        file.write(implementation + "\n")
        return self.path(name) + ":" + os.path.join(jars, "*")

    def java(self):
        """Returns the class path of JavaClient."""
        return self.compiled("java-client", os.path.join(HOSTS, "JavaClient.java"), parts=[os.path.join(HOSTS, "JavaTransactions.java")])

    @once
    def node(self):
        """Returns the directory that contains kafkajs."""
        need("node")
        need("npm")
        with self.fresh("node", *NPM) as missing:
            if missing:
                with open(self.path("node", "package.json"), "w") as package:
                    package.write('{"private": true}\n')
                self.run(["npm", "install", "--no-audit", "--no-fund", "--save-exact", "--ignore-scripts", "--fetch-retries=0",
                          f"--fetch-timeout={REACH_S_MAX * 1000}", *NPM], cwd=self.path("node"))
        return self.path("node", "node_modules")

    @once
    def go(self, name="go"):
        """Returns the path of the Go program in this directory of the hosts. go.mod and go.sum pin its versions."""
        need("go")
        source = os.path.join(HOSTS, name)
        with self.fresh(name, *(contents(os.path.join(source, file)) for file in sorted(os.listdir(source)))) as missing:
            if missing:
                self.run(["go", "build", "-mod=readonly", "-o", self.path(name, "client"), "."], cwd=source,
                         env={**os.environ, "GOTOOLCHAIN": "local", "GOFLAGS": ""})
        return self.path(name, "client")

    @contextlib.contextmanager
    def fresh(self, kind, *pins):
        """Yields whether the directory does not have these versions yet. If the block succeeds, the directory is marked
        as having them.
        """
        mark, pins = self.path(kind, "installed"), hashlib.sha256("\n".join(pins).encode()).hexdigest()
        missing = not os.path.exists(mark) or contents(mark) != pins
        if missing:
            shutil.rmtree(self.path(kind), ignore_errors=True)
            os.makedirs(self.path(kind))
        yield missing
        if missing:
            with open(mark, "w") as file:
                file.write(pins)

    def run(self, words, **options):
        with open(self.log, "ab") as log:
            log.write((" ".join(words) + "\n").encode())
            log.flush()
            try:
                done = subprocess.run(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=INSTALL_S_MAX, **options)
            except subprocess.TimeoutExpired:
                raise Unavailable(f"{words[0]} did not end within {INSTALL_S_MAX} s; see {self.log}") from None
        if done.returncode:
            raise Unavailable(f"{os.path.basename(words[0])} could not install it; see {self.log}")


def pom_of(artifacts):
    dependencies = "".join("    <dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>\n"
                           .format(*artifact.split(":")) for artifact in artifacts)
    return f"""<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ouzel</groupId><artifactId>clients</artifactId><version>1</version>
  <dependencies>
{dependencies}  </dependencies>
</project>
"""


def contents(path):
    with open(path) as file:
        return file.read()


def need(program):
    """Returns the path of a program, which ci/prepare installs from Debian's packages."""
    found = shutil.which(program)
    if not found:
        raise Unavailable(f"{program} is not installed")
    return found
