"""A secured deployment: a directory with a token and its CA, and the nodes that use them."""

import base64
import functools
import http.client
import json
import os
import ssl
import subprocess

from harness import brokers, nodes
from harness.logins import TOKEN_PREFIX, derived_password

ADMIN, TOKEN_USER = "admin", "ouzel-node"


def password_of(user):
    """Returns the password that `Deployment.create_user` gives to a user by default."""
    return f"the-password-of-{user}"


def basic(user, password):
    """Returns the header of an HTTP login."""
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


class Secured:
    """The methods of a broker with TLS and logins. They log in as `admin`, or with the token."""

    def __init__(self, *words, deployment, settings=None, **rest):
        super().__init__(*words, settings={"token.file": deployment.token_file, **(settings or {})}, **rest)
        self.deployment = deployment

    def http(self, method, path, headers=None, body=None, within_s=30):
        """Sends a request over TLS, with no other login than that in `headers`. Returns the status, the body and the
        headers of the response.
        """
        connection = http.client.HTTPSConnection(self.admin, timeout=within_s, context=self.deployment.tls())
        try:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace"), response.headers
        except http.client.HTTPException as error:
            raise OSError(error) from error
        finally:
            connection.close()

    def get(self, path, within_s=30):
        return self.http("GET", path, basic(ADMIN, self.deployment.admin_password), within_s=within_s)[:2]

    def command_line(self, *words, login=None, **rest):
        """Runs an ouzel command against this broker. `login` has environment variables that replace the token. Returns
        the completed process.
        """
        login = {"OUZEL_TOKEN_FILE": self.deployment.token_file} if login is None else login
        return self.deployment.ouzel(
            *words, environment={"OUZEL_BOOTSTRAP": self.native, "OUZEL_ADMIN": self.admin, **login}, **rest
        )

    def run(self, *words, **rest):
        return output_of(self.command_line(*words, **rest))

    def ask(self, *words, within_s):
        try:
            done = self.command_line("cluster", *words, within_s=within_s)
        except subprocess.TimeoutExpired:
            return None, f"no result within {within_s} s"
        return done.returncode, done.stdout + done.stderr

    def security_status(self):
        return json.loads(self.command_line("security", "status", "--json").stdout)

    def security_modes(self):
        """Returns the mode of each node of the cluster."""
        return [one["mode"] for one in self.security_status()["nodes"]]

    def logged(self):
        """Returns the log so far."""
        with open(self.log, errors="replace") as log:
            return log.read()


class Single(Secured, brokers.Ouzel):
    """A secured broker without peers."""


class Node(Secured, nodes.Node):
    """A secured node of a cluster."""


class Cluster(nodes.Cluster):
    node_kind = Node


class Deployment:
    """Files and processes of one scenario. The processes end with it."""

    def __init__(self, binary, directory, installed):
        self.binary, self.directory, self.installed = binary, os.path.abspath(directory), installed
        self.running = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for one in self.running:
            one.kill()

    def path(self, *parts):
        return os.path.join(self.directory, *parts)

    def write(self, name, content):
        """Replaces a file in one step, with one that only its owner can read. Returns its path."""
        with open(os.open(self.path(name + ".new"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(content.encode() if isinstance(content, str) else content)
        os.replace(self.path(name + ".new"), self.path(name))
        return self.path(name)

    @functools.cached_property
    def token_file(self):
        return self.write("token", output_of(self.ouzel("token", "create")))

    @functools.cached_property
    def ca_file(self):
        return self.write("ca.pem", output_of(self.ouzel("token", "authority", self.token_file)))

    @property
    def token(self):
        """Returns the oldest token of the token file."""
        with open(self.token_file) as file:
            return next(line.strip() for line in file if line.startswith(TOKEN_PREFIX))

    @property
    def admin_password(self):
        return derived_password(self.token, ADMIN)

    def tls(self):
        """Returns the TLS settings of a client that trusts the CA of the token."""
        return ssl.create_default_context(cafile=self.ca_file)

    def ouzel(self, *words, environment=None, lines="", within_s=brokers.COMMAND_WITHIN_S):
        """Runs an ouzel command that sees no profile and no login of the caller. Returns the completed process."""
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("OUZEL_", "XDG_"))}
        return subprocess.run(
            [self.binary, *map(str, words)],
            env={**inherited, "HOME": self.directory, **(environment or {})},
            input=lines,
            capture_output=True,
            text=True,
            timeout=within_s,
            cwd=self.directory,
        )

    def own(self, one):
        """Kills a broker or a program at the end of the scenario. Returns it."""
        self.running.append(one)
        return one

    def node(self, name="node", start=True, **rest):
        """Starts a secured broker without peers. `rest` is for `brokers.Ouzel`: shards, settings, extra."""
        return self.started(Single(self.binary, self.path(name), deployment=self, **rest), start)

    def cluster(self, count=3, name="cluster", start=True, **rest):
        """Starts a secured cluster, and waits until it is whole."""
        return self.started(Cluster(self.binary, self.path(name), count, deployment=self, **rest), start)

    def started(self, one, start):
        self.own(one)
        if start:
            one.start()
        return one

    def create_user(self, node, user, password=None):
        """Creates a user with the command line. Returns the password."""
        password = password or password_of(user)
        node.run("user", "create", user, "--new-password-file", self.write(f"password-{user}", password))
        return password

    def login(self, user, password=None):
        """Returns the `login` with which `Secured.run` acts as a user."""
        return {"OUZEL_USER": user, "OUZEL_PASSWORD": password or password_of(user), "OUZEL_CA_FILE": self.ca_file}

    def librdkafka(self, broker, user=ADMIN, password=None, mechanism="SCRAM-SHA-256"):
        """Returns the settings with which librdkafka logs in."""
        return {
            "bootstrap.servers": broker.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.ca_file,
            "sasl.mechanism": mechanism,
            "sasl.username": user,
            "sasl.password": password or (self.admin_password if user == ADMIN else password_of(user)),
        }


def output_of(done):
    """Returns the output of an ouzel command that must succeed."""
    if done.returncode:
        raise RuntimeError(f"ouzel {' '.join(done.args[1:])} ended with {done.returncode}: {done.stderr.strip()}")
    return done.stdout
