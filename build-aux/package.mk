# package.mk: builds the tarball, the Debian packages and the container images. Included by the Makefile.

.PHONY: dist release deb arm64 image image-pgbouncer
# Packs the working tree, with or without git.
dist:
	@scripts/make-tarball build

DEBIAN_RELEASES ?= 12 13
release:
	+@MAKE=$(MAKE) BUILD=$(BUILD) scripts/make-release build/release $(DEBIAN_RELEASES)

# With BUILD=, the packages have the programs of that build, which is much faster, and so the grammar of that build.
deb:
	@scripts/install-dependencies building build-essential debhelper liblz4-dev
ifeq ($(BUILD),build)
	@GRAMMAR=$(package_grammar) GRAMMAR_DIRECTORY=$(call directory_of_grammar,$(package_grammar)) scripts/make-deb build/deb
else
	+@$(submake) all
	@GRAMMAR=$(grammar) GRAMMAR_DIRECTORY=$(grammar_directory) scripts/make-deb $(BUILD)/deb $(BUILD)/bin
endif

arm64:
	@scripts/make-arm64 all

image: deb
	@scripts/install-dependencies demo mmdebstrap umoci
	@scripts/make-image build/image build/deb/pgbalancer_*.deb
image-pgbouncer: deb
	@scripts/install-dependencies demo mmdebstrap umoci
	@scripts/make-image build/image build/deb/pgbalancer_*.deb pgbalancer-pgbouncer
