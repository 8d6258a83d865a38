"""Where scripts/fetch-frameworks has put the frameworks, and the environment variables with which Python and Ruby find them."""

from .paths import BUILD

FETCHED = BUILD / "frameworks"
_GEMS = FETCHED / "usr/share/rubygems-integration/all/gems"
LIBRARIES = {
    "PYTHONPATH": f"{FETCHED}/usr/lib/python3/dist-packages",
    "RUBYLIB": ":".join(map(str, [*_GEMS.glob("*/lib"), *_GEMS.glob("*/lib/concurrent-ruby")])),
}
