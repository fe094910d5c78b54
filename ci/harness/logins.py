"""The logins of clients, in the form of each library.

A suite with `--secure` puts one login into its environment. The clients of the suite and of its child processes then
use that login, and every ouzel gets the token.
"""

import base64
import dataclasses
import functools
import hashlib
import hmac
import json
import os
import secrets
import ssl
import subprocess

# The login as JSON, and its settings for JavaClient.java.
LOGIN_VARIABLE, JAVA_VARIABLE = "CI_LOGIN", "CI_JAVA_SETTINGS"
TOKEN_PREFIX, ADMIN = "ouzel-token-1-", "admin"
SCRAM_256, SCRAM_512, PLAIN, BEARER = "SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"
JAVA_PACKAGE = "org.apache.kafka.common.security"


@dataclasses.dataclass(frozen=True)
class Login:
    """A login over TLS. `ca`, `bearer`, `certificate` and `key` are paths. A certificate needs no mechanism."""

    ca: str
    user: str
    password: str = ""
    mechanism: str = SCRAM_256
    bearer: str = ""
    certificate: str = ""
    key: str = ""

    def librdkafka(self):
        """Returns the settings of librdkafka, except for the callback that gives a bearer token."""
        found = {
            "security.protocol": "SASL_SSL" if self.mechanism else "SSL",
            "ssl.ca.location": self.ca,
            "ssl.certificate.location": self.certificate,
            "ssl.key.location": self.key,
            "sasl.mechanism": self.mechanism,
            "sasl.username": self.password and self.user,
            "sasl.password": self.password,
        }
        return {name: value for name, value in found.items() if value}

    def java(self):
        found = {
            "security.protocol": "SASL_SSL" if self.mechanism else "SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca,
        }
        if self.certificate:
            return found | {
                "ssl.keystore.type": "PEM",
                "ssl.keystore.certificate.chain": text_of(self.certificate),
                "ssl.keystore.key": text_of(self.key),
            }
        found["sasl.mechanism"] = self.mechanism
        if self.bearer:
            return found | {
                "sasl.jaas.config": f"{JAVA_PACKAGE}.oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class": f"{JAVA_PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": f"file://{self.bearer}",
            }
        module = "plain.PlainLoginModule" if self.mechanism == PLAIN else "scram.ScramLoginModule"
        return found | {
            "sasl.jaas.config": f'{JAVA_PACKAGE}.{module} required username="{self.user}" password="{self.password}";'
        }

    def python(self):
        """Returns the arguments of kafka-python and aiokafka, except for the provider of a bearer token."""
        found = {
            "security_protocol": "SASL_SSL" if self.mechanism else "SSL",
            "ssl_context": self.tls_context(),
            "sasl_mechanism": self.mechanism,
            "sasl_plain_username": self.password and self.user,
            "sasl_plain_password": self.password,
        }
        return {name: value for name, value in found.items() if value}

    def tls_context(self):
        context = ssl.create_default_context(cafile=self.ca)
        if self.certificate:
            context.load_cert_chain(self.certificate, self.key)
        return context

    def basic(self):
        """Returns the value of the header `Authorization`."""
        return "Basic " + base64.b64encode(f"{self.user}:{self.password}".encode()).decode()

    def bearer_token(self):
        return text_of(self.bearer).strip()

    def scram(self, exchange):
        """Logs in as RFC 5802 says. `exchange` sends a message and returns the response."""
        digest = {SCRAM_256: "sha256", SCRAM_512: "sha512"}[self.mechanism]
        first = f"n={self.user},r={secrets.token_hex(12)}"
        challenge = exchange(f"n,,{first}")
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = salted_password(digest, self.password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        last, key = f"c=biws,r={fields['r']}", hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, key).digest(), f"{first},{challenge},{last}".encode(), digest)
        exchange(f"{last},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()}")


salted_password = functools.cache(hashlib.pbkdf2_hmac)


def current():
    """Returns the login of this process, or None."""
    found = os.environ.get(LOGIN_VARIABLE)
    return Login(**json.loads(found)) if found else None


def librdkafka():
    """Returns the settings of librdkafka for the login of this process."""
    login = current()
    return login.librdkafka() if login else {}


def use(login):
    os.environ.update({LOGIN_VARIABLE: json.dumps(dataclasses.asdict(login)), JAVA_VARIABLE: json.dumps(login.java())})


def secure(binary, directory):
    """Gives a new token to each ouzel that this process starts from now on. Its clients log in as `admin`."""
    token = create_token(binary, os.path.join(directory, "token"))
    os.environ["OUZEL_TOKEN_FILE"] = token
    use(admin_of(binary, token))


def use_own_user(broker, name):
    """Replaces `admin` by a user whose password and ACLs are in the metadata, so that they have to survive faults."""
    login = dataclasses.replace(current(), user=name, password=secrets.token_hex(12))
    broker.run(
        "user",
        "create",
        name,
        "--new-password-file",
        write_secret(os.path.join(broker.directory, "password"), login.password),
    )
    for resource in (["--topic", "*"], ["--group", "*"], ["--cluster"]):
        broker.run("acl", "add", "--user", name, "--operation", "all", *resource)
    use(login)


def create_token(binary, path):
    """Writes a token file. Returns its path."""
    return write_secret(path, output_of(binary, "token", "create"))


def admin_of(binary, token_file):
    """Returns the login of `admin` before any node runs."""
    ca = write_secret(f"{token_file}.pem", output_of(binary, "token", "authority", token_file))
    return Login(ca, ADMIN, derived_password(tokens_of(token_file)[0], ADMIN))


def tokens_of(token_file):
    return [line for line in text_of(token_file).splitlines() if line.startswith(TOKEN_PREFIX)]


def token_bytes(token):
    return base64.urlsafe_b64decode(token.removeprefix(TOKEN_PREFIX) + "=")


def derived_password(token, user):
    """Returns the password that a token gives to `admin` or `ouzel-node`, as security/src/token.rs derives it."""
    key = hmac.digest(TOKEN_PREFIX.encode(), token_bytes(token), "sha256")
    return hmac.digest(key, f"password of {user}\1".encode(), "sha256")[:18].hex()


def write_secret(path, text):
    """Replaces a file in one step, by one that only its owner can read. Returns its path."""
    with open(os.open(f"{path}.next", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.write(text)
    os.rename(f"{path}.next", path)
    return path


def output_of(*words):
    done = subprocess.run(words, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"`{' '.join(words)}` ended with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


def text_of(path):
    with open(path) as file:
        return file.read()
