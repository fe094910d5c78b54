"""An operator's CA and an identity provider, both made with `openssl`."""

import base64
import http.server
import json
import ssl
import subprocess
import threading
import time

NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
ISSUER, AUDIENCE = "https://issuer.example", "ouzel"


def openssl(*words, given=None):
    return subprocess.run(["openssl", *map(str, words)], input=given, capture_output=True, check=True).stdout


def contents(path):
    with open(path, "rb") as file:
        return file.read()


class CA:
    """A CA whose certificate is in `file`."""

    def __init__(self, deployment, name):
        self.deployment, self.file, self.key = (
            deployment,
            deployment.path(f"{name}.pem"),
            deployment.path(f"{name}.key"),
        )
        openssl(
            "req",
            "-x509",
            *NEW_KEY,
            "-subj",
            f"/CN={name}",
            "-addext",
            "keyUsage=keyCertSign",
            "-keyout",
            self.key,
            "-out",
            self.file,
        )

    def issue(self, name, subject=None, days=30, is_version_1=False):
        """Returns the path of a file with a new certificate for 127.0.0.1, and with its key."""
        key = self.deployment.path(f"{name}.key")
        request = openssl("req", "-new", *NEW_KEY, "-subj", subject or f"/CN={name}", "-keyout", key)
        extensions = (
            [] if is_version_1 else ["-extfile", self.deployment.write("extensions", "subjectAltName=IP:127.0.0.1\n")]
        )
        certificate = openssl(
            "x509", "-req", "-CA", self.file, "-CAkey", self.key, "-days", days, *extensions, given=request
        )
        return self.deployment.write(f"{name}.pem", certificate + contents(key))

    def issue_for(self, name, seconds):
        """Does the same as `issue`, for a certificate that expires after this many seconds."""
        key, write = self.deployment.path(f"{name}.key"), self.deployment.write
        request = write("request", openssl("req", "-new", *NEW_KEY, "-subj", f"/CN={name}", "-keyout", key))
        files = f"database={write('issued', '')}\nserial={self.deployment.path('serial')}"
        config = write("ca.conf", f"[own]\n{files}\npolicy=names\n[names]\nCN=supplied\n")
        certificate = openssl(
            "ca",
            "-batch",
            "-notext",
            "-config",
            config,
            "-name",
            "own",
            "-cert",
            self.file,
            "-keyfile",
            self.key,
            "-in",
            request,
            "-outdir",
            self.deployment.directory,
            "-rand_serial",
            "-md",
            "sha256",
            "-extfile",
            write("extensions", "subjectAltName=IP:127.0.0.1\n"),
            "-enddate",
            time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds)),
        )
        return write(f"{name}.pem", certificate + contents(key))


def showing(deployment, identity):
    """Returns the TLS settings of a client that shows a certificate."""
    tls = deployment.tls()
    tls.load_cert_chain(identity)
    return tls


def trusting_all():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return tls


def encoded(value):
    return (
        base64.urlsafe_b64encode(value if isinstance(value, bytes) else json.dumps(value).encode()).decode().rstrip("=")
    )


class SigningKey:
    """A key of the identity provider."""

    def __init__(self, deployment, name):
        self.name, self.file = name, deployment.write(f"{name}.key", openssl("genrsa", 2048))

    def public(self):
        modulus = bytes.fromhex(openssl("rsa", "-in", self.file, "-noout", "-modulus").decode().partition("=")[2])
        return {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": self.name, "n": encoded(modulus), "e": "AQAB"}

    def token(self, user, lifetime_s=600, header=None, sign=None, **claims):
        """Returns a JWT. A claim that is None is left out. `sign` replaces the signature."""
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "exp": int(time.time() + lifetime_s), **claims}
        header = {"alg": "RS256", "kid": self.name, **(header or {})}
        signed = f"{encoded(header)}.{encoded({name: value for name, value in claims.items() if value is not None})}"
        sign = sign or (lambda message: openssl("dgst", "-sha256", "-sign", self.file, given=message))
        return f"{signed}.{encoded(sign(signed.encode()))}"


class Provider(http.server.ThreadingHTTPServer):
    """Serves the public keys of an identity provider, and counts the requests."""

    def __init__(self, *keys):
        super().__init__(("127.0.0.1", 0), KeySetHandler)
        self.request_count, self.authorization = 0, None
        self.publish(*keys)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, *keys):
        self.keys = keys
        self.key_set = json.dumps({"keys": [key.public() for key in keys]}).encode()

    def settings(self):
        """Returns the settings of a broker that trusts this provider."""
        return {
            "sasl.oauthbearer.jwks.endpoint.url": f"http://127.0.0.1:{self.server_port}/keys",
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
        }

    def kill(self):
        self.shutdown()
        self.server_close()


class KeySetHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.request_count += 1
        self.server.authorization = self.headers["Authorization"]
        self.send_response(200)
        self.send_header("Content-Length", len(self.server.key_set))
        self.end_headers()
        self.wfile.write(self.server.key_set)

    def log_message(self, *_):
        pass
