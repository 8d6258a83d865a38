# Makefile: builds pgbalancer and runs everything that checks it. `make help` lists the targets.
#
# Non-recursive and written by hand: sources are found by their place (src/, test/*/*/*_test.cpp,
# test/fuzz/*_fuzz.cpp), everything generated lies in build/. make calls itself only to order the steps of a check and
# to build a variant (sanitizers, fuzzing) with the same rules in a directory of its own (BUILD=).
#
# This file has the configuration and the demo. The rules for building, checking, installing and packaging are in build-aux/*.mk.

.DEFAULT_GOAL := all
.DELETE_ON_ERROR:
.SUFFIXES:
MAKEFLAGS += --no-builtin-rules --no-print-directory

## make              build build/bin/pgbalancer; CONFIGURE_ARGS="--prefix=/usr" is passed to configure
## make GRAMMAR=18   the same with the SQL grammar of PostgreSQL 18 from Debian's archive, as in the package; GRAMMAR=system undoes it
## make demo         install what is needed, build, and start a primary, two standbys and pgbalancer
## make demo-stop    stop the demo and remove its files
## make demo-cluster show three pgbalancers that share a virtual address while their machines fail; needs root
## make check        install what is needed; run the unit tests, the linters on changed files, and some system tests of each area
## make check-area AREA=NAME   run all system tests of one area; test/system/README.md lists the areas
## make check-failed run the system tests that failed last time
## make check-repeat TESTS=FILE   repeat system tests under load, until one fails; TIMES=20
## make check-world  run all tests except the long ones, with an optimized build
## make check-long   run the other tests, in stages; STAGES="NAME ..." selects some, and FROM_STAGE=NAME goes on from one
## make check-upgrade            test the upgrade from each earlier release; FROM=TAG selects the version of a cluster
##
## make deps         install the packages for building and testing (Debian 12 or 13)
## make check-unit check-system check-postgres     run one kind of tests
## make check-version PG=18   fetch that PostgreSQL and run the system tests with it; needs root and Debian
## make check-debian13        run the unit, system and package tests in a Debian 13 chroot; needs root and Debian
## make check-arm64          cross-build for arm64, and run the unit tests and one session under qemu-user; needs Debian
## make check-deb            install, upgrade and remove the Debian package in a chroot; needs root and Debian
## make check-machines       test the package on machines with systemd, in namespaces; needs root and Debian
## make check-kernel-tls      test kernel TLS on a user-mode Linux kernel; needs root and Debian
## make asan ubsan   run the unit and system tests with a sanitizer
## make fuzz         run every fuzz target for FUZZ_SECONDS=10
## make bench        compare performance with other poolers; BENCH_ARGS="..."
## make format       format the source; format-check, lint, tidy and check-layers change nothing
## make generate     write the sample configuration and its manual from the parameter table, and copy the version
## make picture      make the README's picture of the dashboard from the demo
## make install      install to prefix=, below DESTDIR=
## make install-pgbouncer     install, and add the name pgbouncer unless another program has it
## make uninstall    remove the installed files; configuration and state are kept
## make deb          build the Debian packages for this machine's release, in build/deb; BUILD=build/quick packs that build for tests
## make arm64        cross-build the programs for arm64, in build/arm64/bin; needs Debian
## make image        build a container image from that package, build/image/pgbalancer-image.tar; needs root
## make image-pgbouncer       the same for the image that replaces pgbouncer's, build/image/pgbalancer-pgbouncer-image.tar
## make dist         build build/pgbalancer-VERSION.tar.gz
## make release      build the tarball and the packages for Debian 12 and 13, with checksums, in build/release; needs root
## make clean distclean

BUILD ?= build

# These goals work before anything is installed. Every other goal includes config.mk, and so runs configure.
BOOTSTRAP_GOALS := help deps demo demo-stop demo-cluster picture check check-area check-failed check-repeat check-world check-long list-stages stage-% check-debian13 check-arm64 check-kernel-tls check-deb check-machines check-image bench dist release deb arm64 image image-pgbouncer clean distclean format format-check lint check-layers
ifneq ($(filter-out $(BOOTSTRAP_GOALS),$(or $(MAKECMDGOALS),all)),)
include build/config.mk
# The tools that only the checks need may have been installed after configure ran.
first_program = $(firstword $(foreach name,$(1),$(shell command -v $(name))))
CLANGXX := $(or $(CLANGXX),$(call first_program,clang++-22))
CLANG_TIDY := $(or $(CLANG_TIDY),$(call first_program,clang-tidy-22 clang-tidy))
CMOCKA_LIBS := $(or $(CMOCKA_LIBS),$(shell pkg-config --libs cmocka 2>/dev/null))
endif

# The builds for make check and make demo have no optimization, which halves their time.
is_quick := $(filter build/quick%,$(BUILD))
# Where page faults are slow, as in some virtual machines, compilers and linters gain up to a fifth from huge pages.
huge_pages := GLIBC_TUNABLES=glibc.malloc.hugetlb=1
# make check-world and make check-long build with optimization, and with the assertions that an optimized build otherwise lacks.
is_world := $(filter build/world,$(BUILD))

# GRAMMAR selects libpg_query: `system` is the installed one, and a version of PostgreSQL is fetched. The plain build keeps its last
# value, so that `make install` installs what was built.
# Before you raise package_grammar, follow doc/dev/DEPENDENCIES.md, "The SQL grammar".
package_grammar := $(or $(GRAMMAR),18)
grammar := $(or $(GRAMMAR),$(if $(filter build,$(BUILD)),$(file <build/grammar)),system)
# Usage: $(call directory_of_grammar,GRAMMAR). scripts/make-deb sets GRAMMAR_DIRECTORY, because it builds in a copy of the tree.
directory_of_grammar = $(if $(filter-out system,$(1)),$(or $(GRAMMAR_DIRECTORY),$(CURDIR)/build/libpg_query-$(1)))

# V=1 shows whole commands.
ifeq ($(V),1)
say =
else
say = @printf '  %-8s %s\n' '$(1)' '$(2)';
endif

# The steps of check and demo use all cores, unless the caller has given -j.
submake = $(MAKE) $(if $(filter -j% --jobserver%,$(MAKEFLAGS)),,-j$(shell nproc))
# So does a plain `make`. A -j on the command line takes precedence.
ifeq ($(MAKELEVEL)$(MAKECMDGOALS),0)
MAKEFLAGS += -j$(shell nproc)
endif

# --- Configuration ---

build/config.mk: configure.ac config.mk.in build-aux/config.h.in
	@command -v autom4te >/dev/null || { echo "autoconf is missing: make deps"; exit 1; }
	@mkdir -p build
# Runs autom4te directly, because autoconf would put its cache into the source tree.
	$(call say,CONFIG,$(CONFIGURE_ARGS))autom4te --language=autoconf --cache=build/autom4te.cache -o build/configure configure.ac
	@cd build && $(if $(CONFIGURE_ARGS),./configure --quiet --srcdir=.. $(CONFIGURE_ARGS),\
	    eval "./configure --quiet --srcdir=.. $$(./config.status --config 2>/dev/null)")
	@touch $@

# New CONFIGURE_ARGS run configure again. Without the variable, the last arguments stay in force.
ifneq ($(CONFIGURE_ARGS),)
build/config.mk: build/configure.args
build/configure.args: FORCE
	@mkdir -p $(@D)
	@echo "$(CONFIGURE_ARGS)" | cmp -s - $@ || echo "$(CONFIGURE_ARGS)" > $@
endif

# build.mk comes first, because the rules of the others use its variables.
include build-aux/build.mk
include build-aux/check.mk
include build-aux/install.mk
include build-aux/package.mk

# --- The demo, help and cleaning ---

.PHONY: demo demo-stop demo-cluster picture help clean distclean
# The demo uses a quick build, unless the optimized one exists. apt installs PostgreSQL during the build.
quick := $(if $(wildcard $(BUILD)/bin/pgbalancer),,BUILD=build/quick-demo)
demo_programs := $(abspath $(if $(quick),build/quick-demo,$(BUILD)))/bin

demo:
	@scripts/install-dependencies building
	+@mkdir -p build; scripts/install-dependencies demo > build/dependencies.log 2>&1 & installing=$$!; \
	$(submake) $(quick) all; built=$$?; \
	wait $$installing || { cat build/dependencies.log; exit 1; }; exit $$built
	@$(python) scripts/demo.py start $(demo_programs)
demo-stop:
	@$(python) scripts/demo.py stop
demo-cluster:
	@test "$$(id -u)" = 0 || { echo "make demo-cluster needs root, because it creates network namespaces"; exit 1; }
	@scripts/install-dependencies demo iproute2 nftables python3-psycopg
	+@$(submake) $(quick) all
	@PGBALANCER_BIN=$(demo_programs)/pgbalancer $(python) scripts/demo_cluster.py
picture: demo
	@scripts/install-dependencies demo chromium chromium-driver python3-selenium
	@$(python) scripts/dashboard_picture.py; status=$$?; $(python) scripts/demo.py stop; exit $$status

help:
	@sed -n 's/^## //p' $(firstword $(MAKEFILE_LIST))

clean:
	rm -rf build/obj build/units build/training build/tidy build/test build/bin build/quick* build/world build/long build/durations build/asan build/ubsan build/fuzz* build/bench build/postgres build/pycache build/pytest build/compile_commands.json build/deb build/release build/arm64 build/image build/*.a build/*.list build/dependencies.log
distclean: demo-stop
	rm -rf build
