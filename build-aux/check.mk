# check.mk: runs the linters, the tests and the benchmarks. Included by the Makefile.

FUZZ_SECONDS ?= 10
# Added to every pytest command, such as PYTEST_ARGS="-k cancel -x"
PYTEST_ARGS ?=
# For use between single quotes.
quoted_pytest_args = $(subst ','\'',$(PYTEST_ARGS))
# The number of pytest processes. The tests often wait: with two for each core, the processors are idle for a quarter of the time.
PYTEST_JOBS ?= $(shell expr 3 \* $$(nproc))
# The areas of the system tests to run, such as AREA="failover state". The default is all.
AREA ?=

# --- Checks of the source ---

.PHONY: format format-check lint lint-changed check-layers tidy generate check-generated
format:
	scripts/format apply
# format-check also runs the linters. Neither needs a build.
format-check: lint
	scripts/format check
lint:
	scripts/lint
check-layers:
	scripts/check-layers
	scripts/check-links

lint-changed:
	@$(huge_pages) scripts/lint-changed "$(CLANG_TIDY)" $(clang_flags) $(source_flags)
# tidy reads each top folder as one unit. After a change in src, it reads all of them again.
checked_units := $(if $(filter tidy,$(MAKECMDGOALS)),$(call units,build/tidy,0) $(MAINS))
checked_files := $(SOURCES) $(wildcard src/*/*.h src/*/*/*.h) build/config.mk
tidy: $(checked_units:%=build/tidy/%.ok)
build/tidy/%.ok: % $(checked_files) .clang-tidy
	$(call say,TIDY,$<)mkdir -p $(@D) && $(huge_pages) scripts/tidy "$(CLANG_TIDY)" $< -iquote . $(clang_flags) $(source_flags) && touch $@

# The parameter table in src/config is the only place where parameters are written down.
generate: $(BUILD)/bin/pgbalancer
	$(BUILD)/bin/pgbalancer --print-sample-config > conf/pgbalancer.conf.sample
	$(BUILD)/bin/pgbalancer --print-config-manual > doc/CONFIGURATION.md
	$(BUILD)/bin/pgbalancer --print-config-man-page > doc/pgbalancer.conf.5
	scripts/version copy
check-generated: $(BUILD)/bin/pgbalancer
	@$(BUILD)/bin/pgbalancer --print-sample-config | diff -u conf/pgbalancer.conf.sample - && \
	$(BUILD)/bin/pgbalancer --print-config-manual | diff -u doc/CONFIGURATION.md - && \
	$(BUILD)/bin/pgbalancer --print-config-man-page | diff -u doc/pgbalancer.conf.5 - || \
	{ echo "the parameter table has changed: make generate"; exit 1; }
	@scripts/version check || { echo "the version has changed: make generate"; exit 1; }

# --- Tests ---

# Python's caches go to build/, not into the source tree. Python then ignores the installed caches, so it must be allowed to write.
python_caches = PYTHONPYCACHEPREFIX=$(CURDIR)/build/pycache PYTHONDONTWRITEBYTECODE=
pytest = $(python_caches) PGBALANCER_BIN=$(abspath $(BUILD))/bin/pgbalancer /usr/bin/python3 -m pytest \
	--junitxml=$(CURDIR)/build/durations/$$(date +%Y%m%dT%H%M%S).xml $(AREA:%=--area=%)
python = $(python_caches) /usr/bin/python3

.PHONY: unit-tests fuzzers check-unit check-simulation check-system check-system-long check-upgrade check-postgres fuzz asan ubsan bench
unit-tests: $(UNIT_TESTS)
fuzzers: $(FUZZERS)

check-unit: $(UNIT_TESTS)
	@scripts/run-unit-tests $(BUILD)/unit-tests.summary $^

# Simulated pgbalancers, and simulated servers that fail. Each seed is one cluster.
SIMULATION_SCHEDULES ?= 20000
POOL_SCHEDULES ?= 10000
check-simulation: $(filter $(BUILD)/test/simulation/%,$(UNIT_TESTS))
	SIMULATION_SCHEDULES=$(POOL_SCHEDULES) $(filter %/pools/all,$^)
	$(if $(WATCHDOG),,@echo "built without libraft-dev: no cluster to simulate")
	$(if $(WATCHDOG),SIMULATION_SCHEDULES=$(SIMULATION_SCHEDULES) $(filter %/watchdog/all,$^) simulation_test)
	$(if $(WATCHDOG),SIMULATION_SCHEDULES=$(SIMULATION_SCHEDULES) $(filter %/cluster/all,$^))

check-system: $(PROGRAMS)
	$(pytest) test/system -m "not long" -n $(PYTEST_JOBS) --dist loadfile $(PYTEST_ARGS)
# Tests that measure time run alone. Exit code 5 means that PYTEST_ARGS has selected no test of that kind.
# The area machines has a target of its own, check-machines.
check-system-long: $(PROGRAMS)
	$(pytest) test/system --ignore=test/system/machines -m "long and not timed" -n $(PYTEST_JOBS) $(PYTEST_ARGS); untimed=$$?; \
	$(pytest) test/system --ignore=test/system/machines -m timed $(PYTEST_ARGS); timed=$$?; \
	test $$untimed = 0 -o $$untimed = 5 && test $$timed = 0 -o $$timed = 5
# A long watchdog test runs up to five pgbalancers and five servers. With more tests at once, their health checks and elections time out.
ifneq ($(filter watchdog,$(or $(AREA),watchdog)),)
check-system-long: PYTEST_JOBS = $(shell nproc)
endif
# check-system-long also runs these tests.
check-upgrade: $(PROGRAMS)
	$(if $(FROM),UPGRADE_FROM=$(FROM)) $(pytest) test/system/watchdog/test_upgrade.py $(PYTEST_ARGS)

# The system tests with the PostgreSQL version in PG. Without AREA, that version's own suites run too, if its source was fetched.
VERSIONS_DIRECTORY ?= /var/cache/pgbalancer-tests
fetched = $(VERSIONS_DIRECTORY)/$(PG)
with_fetched = PG_BINDIR=$(fetched)/bin PATH=$(fetched)/bin:$$PATH
.PHONY: fetch-version check-version check-version-suites
fetch-version:
	@test -n "$(PG)" || { echo "name a version of PostgreSQL: make check-version PG=18"; exit 2; }
	@scripts/install-dependencies tests patchelf debian-archive-keyring
	scripts/fetch-postgres $(PG) $(fetched)
check-version: $(PROGRAMS) fetch-version
	$(with_fetched) $(MAKE) check-system PYTEST_ARGS='-m "not long or since_postgres" $(quoted_pytest_args)'
	@test -n "$(AREA)" || $(MAKE) check-version-suites
check-version-suites: fetch-version
	@if test -d $(fetched)/source; then $(with_fetched) PG_SOURCE=$(fetched)/source CC=$(fetched)/cc $(MAKE) check-postgres; \
	else echo "NOT RUN: the suites of PostgreSQL $(PG), whose source Debian's archive lacks"; fi

# The chroot builds in build/debian13/build, separately from this machine's build.
.PHONY: check-debian13
check-debian13:
	@scripts/in-debian 13 scripts/install-dependencies tests
	@scripts/in-debian 13 make -j$(shell nproc) 'CONFIGURE_ARGS=$(CONFIGURE_ARGS)' all unit-tests
	@scripts/in-debian 13 make check-unit
	@scripts/in-debian 13 make check-system 'PYTEST_ARGS=$(quoted_pytest_args)' PYTEST_JOBS=$(PYTEST_JOBS)
	@scripts/in-debian 13 make deb
	scripts/in-debian --fresh 13 test/packages/lifecycle build/debian13/build/deb/pgbalancer_*.deb

# The emulator is slow, so the deadlines are longer.
.PHONY: check-arm64
check-arm64: export PGBALANCER_TEST_PATIENCE ?= 4
check-arm64: BUILD = build/arm64/run
check-arm64:
	@scripts/install-dependencies tests
	@scripts/make-arm64 all unit-tests
	UNIT_TESTS_LEFT_OUT=test/unit/not_emulated.txt scripts/run-unit-tests $(BUILD)/unit-tests.summary $(BUILD)/test/unit/*/all
	$(pytest) test/system/failover/test_whole_session.py $(PYTEST_ARGS)

# Installs, upgrades and removes the package in a chroot of this machine's release. Needs root, on Debian 12 or 13.
# FORMER_DEB may name an earlier release's package below build/, which is then upgraded too.
.PHONY: check-deb
check-deb: deb
	@scripts/install-dependencies demo lintian
	lintian --allow-root --fail-on error,warning build/deb/pgbalancer_*.deb build/deb/pgbalancer-pgbouncer_*.deb
	scripts/in-debian --fresh $$(. /etc/os-release; echo $$VERSION_ID) test/packages/lifecycle build/deb/pgbalancer_*.deb
	scripts/in-debian --fresh $$(. /etc/os-release; echo $$VERSION_ID) test/packages/replace-pgbouncer build/deb
	$(if $(FORMER_DEB),scripts/in-debian --fresh $$(. /etc/os-release; echo $$VERSION_ID) test/packages/upgrade $(FORMER_DEB) build/deb/pgbalancer_*.deb)

# Tests the package on machines with systemd, one test at a time. Needs root, on Debian. With BUILD=, it tests that build's package.
.PHONY: check-machines
check-machines: deb
	@scripts/install-dependencies tests mmdebstrap debian-archive-keyring
	PGBALANCER_DEB=$$(ls $(BUILD)/deb/pgbalancer_*.deb) $(pytest) test/system/machines -m long $(PYTEST_ARGS)

.PHONY: check-image
check-image: image image-pgbouncer
	@scripts/install-dependencies demo jq procps iproute2
	test/packages/run-image build/image/pgbalancer-image.tar
	test/packages/run-pgbouncer-image build/image/pgbalancer-pgbouncer-image.tar

# User-mode Linux is slow, so only the tests of TLS and of moving clients run there.
.PHONY: check-kernel-tls
check-kernel-tls:
	@scripts/in-debian 13 scripts/install-dependencies tests user-mode-linux kmod
	@scripts/in-debian 13 make -j$(shell nproc) 'CONFIGURE_ARGS=$(CONFIGURE_ARGS)' all
	@scripts/in-user-mode-linux scripts/run-kernel-tls-tests $(PYTEST_ARGS)

# PostgreSQL's own suites, through pgbalancer and directly.
check-postgres: $(PROGRAMS) $(BUILD)/test/postgres/unparsed_statements
	PGBALANCER_BIN=$(abspath $(BUILD))/bin/pgbalancer $(python) test/postgres/run.py $(POSTGRES_ARGS)

# A sanitizer's reports go to files, because the supervisor would only see that a worker has died. UBSan runs together with ASan:
# alone, it reads its options too late, after the process title has overwritten the environment.
# A process of another account cannot write its report. It still aborts, and its test fails for the crash.
# A file that is empty, or has only the following lines, is no report. ASan warns of any use of swapcontext(), which the simulation
# of clusters needs. The leak check loses its thread if the process is killed while it exits.
harmless_lines := -e 'WARNING: ASan .* support makecontext' -e '==Unable to get registers from thread'
asan: SANITIZER := address
ubsan: SANITIZER := address,undefined
sanitized = BUILD=build/$@ SANITIZE=$(SANITIZER) CXXFLAGS="-O1 -g1"
SANITIZED_TESTS ?= $(if $(AREA),,check-unit) check-system
asan ubsan:
	+@$(submake) $(sanitized) all $(if $(filter check-unit,$(SANITIZED_TESTS)),unit-tests)
	@rm -f build/$@/report.*
	@ASAN_OPTIONS=log_path=$(CURDIR)/build/$@/report:abort_on_error=1:quarantine_size_mb=8 UBSAN_OPTIONS=abort_on_error=1:print_stacktrace=1 \
	PGBALANCER_TEST_PATIENCE=$${PGBALANCER_TEST_PATIENCE:-4} \
	$(MAKE) $(sanitized) $(SANITIZED_TESTS); status=$$?; \
	grep -sLv $(harmless_lines) build/$@/report.* | xargs -r rm; \
	if ls build/$@/report.* >/dev/null 2>&1; then tail -vn+1 build/$@/report.*; exit 1; fi; exit $$status

# Optimized code tries twice as many inputs, but takes three times as long to build as with -O0.
FUZZ_OPTIMISATION ?= -O1
# "address,undefined" also finds integer overflows, at half the speed.
FUZZ_SANITIZERS ?= address
fuzz_directory = build/fuzz$(FUZZ_OPTIMISATION)$(FUZZ_SANITIZERS:address%=%)
# The code of the child processes, which read untrusted input. The REST API also uses src/failover. The member service reads requests too.
fuzzed_sources = $(filter-out src/bctl/% src/cli/% src/main/%,$(SOURCES)) \
    $(filter %/server_request.cpp %/join_tokens.cpp %/join_protocol.cpp %/join_messages.cpp,$(SOURCES))
fuzz: fuzz-build
	@scripts/run-fuzzers $(FUZZ_SECONDS) $(fuzz_directory)
.PHONY: fuzz-build
fuzz-build:
	@test -n "$(CLANGXX)" || { echo "clang is missing: make deps"; exit 1; }
	+@$(submake) BUILD=$(fuzz_directory) CXX=$(CLANGXX) CXXFLAGS="$(FUZZ_OPTIMISATION) -gline-tables-only" SANITIZE=$(FUZZ_SANITIZERS),fuzzer-no-link \
	SOURCES="$(fuzzed_sources)" fuzzers

bench:
	@scripts/install-dependencies all pgbouncer haproxy pgpool2
	+@$(submake) all
	$(python) test/bench/run.py $(BENCH_ARGS)

# --- make check and its longer forms ---

.PHONY: deps check check-area check-failed check-repeat check-world check-long list-stages
deps:
	@scripts/install-dependencies all

# Usage: $(call timed,TITLE,COMMAND)
timed = @printf '\n== %s\n' "$(1)"; began=$$(date +%s); $(2) && echo "== $(1): $$(($$(date +%s) - began)) s"

quickly = $(submake) BUILD=build/quick
# An unchanged tree needs no linter.
check:
	@scripts/install-dependencies tests
	+$(call timed,build,$(quickly) all unit-tests)
	+$(call timed,unit tests,$(quickly) check-unit)
	+$(call timed,linters on changed files; layers; generated files,$(quickly) lint-changed check-layers check-generated)
	+$(call timed,some system tests of each area,$(quickly) check-system PYTEST_ARGS='--quick $(quoted_pytest_args)')
	@cat build/quick/unit-tests.summary
check-area: deps
	@test -n "$(AREA)" || { echo "name an area: make check-area AREA=routing"; exit 2; }
	+@$(quickly) check-system
check-failed: deps
	+@$(quickly) check-system PYTEST_JOBS=0 PYTEST_ARGS='-m "" --last-failed --last-failed-no-failures=none $(quoted_pytest_args)'
# Repeats the system tests in TESTS under load, to find the cause of a rare failure.
TIMES ?= 20
LOAD ?= $(PYTEST_JOBS)
check-repeat: deps
	@test -n '$(TESTS)' || { echo "name the tests: make check-repeat TESTS=test/system/state/test_settings.py"; exit 2; }
	+@$(quickly) all
	@scripts/repeat-tests $(TIMES) $(LOAD) env $(python_caches) PGBALANCER_BIN=$(CURDIR)/build/quick/bin/pgbalancer \
		/usr/bin/python3 -m pytest -q -x -m "not long" $(TESTS) $(PYTEST_ARGS)

# The linters are left to .ci/run, and fuzzing to check-long.
thoroughly = $(submake) BUILD=build/world
check-world: deps
	+$(call timed,build,$(thoroughly) all unit-tests)
	+$(call timed,unit tests,$(thoroughly) check-unit && $(python) test/bench/figures_test.py)
	+$(call timed,a selection of PostgreSQL's own tests,$(thoroughly) check-postgres POSTGRES_ARGS=--quick)
	+$(call timed,system tests,$(thoroughly) check-system)
	@cat build/world/unit-tests.summary

# --- make check-long and its stages ---

areas := $(notdir $(patsubst %/,%,$(sort $(dir $(wildcard test/system/*/test_*.py)))))
installed_postgres = $$(pg_config --version | grep -oE "[0-9]+" | head -1)
older_versions := pg13 pg14 pg16 pg17
newer_versions := pg18 pg19
# The area machines has only long tests.
short_areas := $(filter-out machines,$(areas))
STAGES ?= simulation postgres $(foreach pg,$(newer_versions),$(pg) $(short_areas:%=$(pg)-%)) $(older_versions) workers hand-over extensions \
    $(areas:%=long-%) deb image arm64 fuzz ubsan $(short_areas:%=ubsan-%)
# Tests are skipped if their programs are missing, so no stage runs unless these installations succeed.
check-long: deps
	@scripts/install-dependencies all chromium chromium-driver python3-selenium
	@scripts/install-dependencies all kea-admin python3-pgq postgresql-$(installed_postgres)-pgq3
	@scripts/install-dependencies all ruby-pg ruby-connection-pool python3-markupsafe libhibernate3-java libjavassist-java && scripts/fetch-frameworks build/frameworks
	@scripts/install-chart-tools
	+@MAKE=$(MAKE) scripts/run-stages build/long "$(FROM_STAGE)" $(STAGES)
list-stages:
	@echo $(STAGES)

stage-simulation stage-postgres:
	+@$(thoroughly) $(@:stage-%=check-%)
$(newer_versions:%=stage-%):
	+@$(thoroughly) GRAMMAR=$(package_grammar) check-unit
	+@$(thoroughly) GRAMMAR=$(package_grammar) check-version-suites PG=$(@:stage-pg%=%)
$(foreach pg,$(newer_versions),$(short_areas:%=stage-$(pg)-%)):
	+@$(thoroughly) GRAMMAR=$(package_grammar) check-version PG=$(subst -, AREA=,$(@:stage-pg%=%))
$(older_versions:%=stage-%):
	+@$(thoroughly) check-version PG=$(@:stage-pg%=%) AREA="failover routing state"
stage-workers:
	+@PGBALANCER_TEST_SETTINGS=num_init_children=8 $(thoroughly) check-system AREA="pools state"
# test_handover.py checks when clients move, which this stage overrides.
stage-hand-over:
	+@PGBALANCER_ALWAYS_HAND_OVER=1 $(thoroughly) check-system AREA="pools state" PYTEST_ARGS='--ignore test/system/pools/test_handover.py $(quoted_pytest_args)'
stage-extensions:
	@scripts/install-dependencies all postgresql-$(installed_postgres)-postgis-3
	+@$(thoroughly) check-system AREA="routing state" PYTEST_ARGS='-k "test_extensions or test_own_statements" $(quoted_pytest_args)'
$(short_areas:%=stage-long-%):
	+@$(thoroughly) check-system-long AREA=$(@:stage-long-%=%)
stage-long-machines:
	+@$(MAKE) check-machines
stage-deb stage-image stage-arm64:
	+@$(MAKE) $(@:stage-%=check-%)
stage-fuzz:
	+@$(MAKE) fuzz FUZZ_SECONDS=60
stage-ubsan:
	+@$(MAKE) ubsan SANITIZED_TESTS=check-unit
$(short_areas:%=stage-ubsan-%):
	+@$(MAKE) ubsan AREA=$(@:stage-ubsan-%=%) PYTEST_JOBS=$(PYTEST_JOBS)
# With more tests at once, the instrumented watchdogs' elections time out.
stage-ubsan-watchdog: PYTEST_JOBS = $(shell nproc)
