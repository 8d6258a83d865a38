"""Certificates as an authority of one's own signs them, by the openssl command: for servers, clients, and out of date."""

import subprocess
from pathlib import Path

_CONFIGURATION = """
[ca]
default_ca = here
[here]
database = {directory}/{name}.index
new_certs_dir = {directory}
serial = {directory}/{name}.serial
default_md = sha256
policy = any
default_crl_days = 2
unique_subject = no
[any]
commonName = supplied
"""


def openssl(*arguments: str | Path) -> bytes:
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True).stdout


def new_key(path: Path, kind: str = "P-256") -> None:
    """P-256, P-384, ED25519, RSA:2048 …"""
    algorithm, _, bits = kind.partition(":")
    if algorithm == "RSA":
        options = ["-algorithm", "RSA", "-pkeyopt", f"rsa_keygen_bits:{bits}"]
    elif algorithm == "ED25519":
        options = ["-algorithm", "ED25519"]
    else:
        options = ["-algorithm", "EC", "-pkeyopt", f"ec_paramgen_curve:{kind}"]
    openssl("genpkey", *options, "-out", path)
    path.chmod(0o600)


class Authority:
    """Its certificate is `certificate`."""

    def __init__(self, directory: Path, name: str = "authority", signed_by: "Authority | None" = None, kind: str = "P-256"):
        self.directory = directory
        self.name = name
        self.certificate, self.key = directory / f"{name}.crt", directory / f"{name}.key"
        new_key(self.key, kind)
        (directory / f"{name}.index").touch()
        (directory / f"{name}.serial").write_text("1000\n")
        self._configuration = directory / f"{name}.cnf"
        self._configuration.write_text(_CONFIGURATION.format(directory=directory, name=name))
        if signed_by:
            signed_by.sign_key(self.certificate, self.key, name, "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign")
        else:
            openssl("req", "-x509", "-new", "-key", self.key, "-days", "2", "-subj", f"/CN={name}", "-out", self.certificate)

    def sign_key(self, certificate: Path, key: Path, name: str, extensions: str, days: tuple[str, str] | None = None) -> None:
        request, extra = certificate.with_suffix(".csr"), certificate.with_suffix(".ext")
        openssl("req", "-new", "-key", key, "-subj", f"/CN={name}", "-out", request)
        extra.write_text(extensions + "\n")
        validity = ["-startdate", days[0], "-enddate", days[1]] if days else ["-days", "2"]
        self._ca("-batch", "-notext", "-in", request, "-out", certificate, "-extfile", extra, *validity)

    def _ca(self, *arguments: str | Path) -> None:
        openssl("ca", "-config", self._configuration, "-cert", self.certificate, "-keyfile", self.key, *arguments)

    def sign(
        self, name: str, file: str = "", kind: str = "P-256", address: str = "127.0.0.1", days: tuple[str, str] | None = None
    ) -> tuple[Path, Path]:
        """Paths of a certificate and its key, for a server at that address or for a client. `days`: from and to, as 20200101000000Z."""
        certificate, key = self.directory / f"{file or name}.crt", self.directory / f"{file or name}.key"
        new_key(key, kind)
        self.sign_key(certificate, key, name, f"subjectAltName=IP:{address}", days)
        return certificate, key

    def revoke(self, certificate: Path) -> Path:
        """The list in which it is now."""
        self._ca("-revoke", certificate)
        return self.revocations()

    def revocations(self) -> Path:
        path = self.directory / f"{self.name}.crl"
        self._ca("-gencrl", "-out", path)
        return path
