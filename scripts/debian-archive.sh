# debian-archive.sh: lets a bash script read other suites of the Debian archive that this machine's apt uses. Source this file.

# read_suites FOLDER TYPES SUITES [OPTION...]: downloads these package lists into FOLDER, an absolute path, and sets the array `options`.
# With these options, apt-get and apt-cache know only these lists. The machine's own lists stay as they are.
# apt checks the lists against Debian's keys, and each later download against the lists.
read_suites() {
    local archive
    archive=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
    [ -n "$archive" ] || { echo "${0##*/}: this machine's apt knows no archive of Debian" >&2; return 1; }
    mkdir -p "$1"/{lists/partial,archives/partial,parts}
    touch "$1/status"
    cat >"$1/parts/debian.sources" <<END
Types: $2
URIs: $archive
Suites: $3
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
END
    options=(-q -o Dir::Etc::sourcelist=/dev/null -o Dir::Etc::sourceparts="$1/parts" -o Dir::State="$1"
        -o Dir::State::status="$1/status" -o Dir::Cache="$1" -o APT::Sandbox::User= -o Acquire::Languages=none "${@:4}")
    apt-get "${options[@]}" update
}
