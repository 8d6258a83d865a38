"""An OpenSSL that offers no X25519, as in FIPS mode."""

import subprocess
from pathlib import Path

CONFIGURATION = """
openssl_conf = start
[start]
providers = providers
[providers]
limited = limited
[limited]
module = {module}
activate = 1
"""


def without_x25519(directory: Path) -> dict[str, str]:
    """Builds the provider in this directory. Returns the environment for a program that shall use it."""
    module, configuration = directory / "without_x25519.so", directory / "openssl.cnf"
    # The provider frees nothing, so a sanitizer would report leaks if it were unloaded.
    options = ["-shared", "-fPIC", "-Wl,-z,nodelete"]
    subprocess.run(["cc", *options, "-o", module, Path(__file__).with_suffix(".c"), "-lcrypto"], check=True, timeout=60)
    configuration.write_text(CONFIGURATION.format(module=module))
    return {"OPENSSL_CONF": str(configuration)}
