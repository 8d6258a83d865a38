# build.mk: compiles and links the programs, the unit tests and the fuzzers. Included by the Makefile.
#
# Several sources of one top folder of src are compiled as one unit, because reading the headers takes most of the time. So file-local
# names must be unique within a top folder.

MAINS := src/cli/main.cpp src/bctl/main.cpp
# Without C-Raft there is no src/watchdog, and its tests are left out too.
left_out := $(if $(WATCHDOG),,src/watchdog/% test/unit/watchdog/% test/simulation/watchdog/% test/simulation/cluster/% test/fuzz/watchdog_%)
present = $(sort $(filter-out $(left_out),$(wildcard $(1))))
SOURCES := $(call present,src/*/*.cpp src/*/*/*.cpp)
LIBRARY := $(BUILD)/libpgbalancer.a
# A unit is so small that it compiles in 20 seconds, with or without optimization. Builds that are made once take a whole folder: that is
# faster in all, and with --enable-optimizations it lets g++ inline calls between the files of src/child.
unit_kilobytes := $(if $(filter build/quick,$(BUILD)),250,$(if $(is_quick)$(SANITIZE)$(OPTIMIZATIONS)$(is_world),0,64))
units = $(if $(PACKAGE_TARNAME),$(shell scripts/translation-units $(1) $(2) $(filter-out $(MAINS),$(SOURCES))))
UNITS := $(call units,$(BUILD)/units,$(unit_kilobytes))
# The dashboard and the other static files of the REST API are compiled into the program.
STATIC_FILES := $(sort $(wildcard src/restapi/static/*))
LIBRARY_OBJECTS := $(UNITS:$(BUILD)/%.cpp=$(BUILD)/obj/%.o) $(BUILD)/obj/static_files.o
PROGRAMS := $(BUILD)/bin/pgbalancer $(if $(wildcard src/bctl/main.cpp),$(BUILD)/bin/bctl)
# The tests of one folder are one program, such as build/test/unit/sql/all. Each file is also a program: build/test/unit/sql/fingerprint_test.
UNIT_TESTS := $(sort $(patsubst %,$(BUILD)/%all,$(dir $(call present,test/unit/*/*_test.cpp test/simulation/*/*_test.cpp))))
FUZZERS := $(patsubst test/fuzz/%.cpp,$(BUILD)/test/fuzz/%,$(call present,test/fuzz/*_fuzz.cpp))

# SANITIZE is the value for -fsanitize. A fuzzer's main() is added only at link time.
SANITIZE ?=
sanitize_flags := $(if $(SANITIZE),-fsanitize=$(SANITIZE) -fno-sanitize-recover=all -fno-omit-frame-pointer)
assertions := $(if $(SANITIZE)$(is_world),-DPGBALANCER_ASSERTIONS)
# Warnings differ between compiler releases, so they are errors only with g++ 16 and clang 22.
strict := $(if $(filter 16 16.% 22.%,$(shell $(CXX) -dumpversion)),-Werror)
# The optimizer's warnings depend on the flags and the processor, and are often false. They must not stop a user's build.
# free-nonheap-object is off, because g++ 16 reports it for a plain list of strings in braces.
optimizer_warnings := maybe-uninitialized array-bounds dangling-pointer stringop-overflow stringop-overread
strict += $(if $(findstring clang,$(CXX)),,$(optimizer_warnings:%=-Wno-error=%) -Wno-free-nonheap-object)
# With a sanitizer, g++ wrongly warns of uninitialized variables. The plain build shows the real warnings.
warnings := $(if $(SANITIZE),-w,-Wall -Wextra $(strict))
# clang and clang-tidy use the C++ library of the g++ that configure has chosen.
clang_flags := --gcc-install-dir=$(GCC_DIRECTORY)
# Without this limit g++ inlines less in a large unit, which costs a tenth more instructions per transaction.
compiler_flags := $(if $(findstring clang,$(CXX)),$(clang_flags),--param large-unit-insns=1000000)
grammar_directory := $(call directory_of_grammar,$(grammar))
source_flags = -std=c++23 -Isrc/include -Isrc -Ibuild $(grammar_directory:%=-isystem %/include) $(PACKAGE_CPPFLAGS)
compile_flags = $(source_flags) $(compiler_flags) $(warnings) $(CPPFLAGS) $(CXXFLAGS) $(if $(is_quick),-O0) $(sanitize_flags) $(assertions)
compile = $(huge_pages) $(CXX) $(compile_flags)
# The libstdc++ of Debian 12 and 13 is too old, so the programs contain the compiler's. Shared libraries keep using the system's.
own_libstdcxx := -static-libstdc++ -Wl,--exclude-libs,libstdc++.a
link = $(CXX) $(compiler_flags) $(CXXFLAGS) $(sanitize_flags) $(grammar_directory:%=-L%) $(LDFLAGS) $(own_libstdcxx) -Wl,-z,relro,-z,now -Wl,--as-needed
PACKAGE_LIBS += $(if $(grammar_directory),-lprotobuf-c)
dependency_flags = -MMD -MP

SERVER_COMMAND := $(BUILD)/bin/pgbalancer-server

.PHONY: all
all: $(PROGRAMS) $(SERVER_COMMAND) $(BUILD)/bin/pgbouncer build/compile_commands.json

# For editors and clangd, which look for it in build/. It is written again when a source is added or removed.
build/compile_commands.json: scripts/compile-commands build/config.mk $(BUILD)/objects.list $(wildcard src/*/ src/*/*/ test/*/ test/unit/*/ test/simulation/*/)
	$(call say,WRITE,$@)scripts/compile-commands "$(lastword $(CXX)) $(source_flags) -Itest $(CMOCKA_CFLAGS) $(CPPFLAGS) -Wall -Wextra" \
	    $(SOURCES) $(wildcard test/*/*.cpp test/unit/*/*.cpp test/simulation/*/*.cpp) > $@

# pgbalancer looks for pgbalancer-server in its own directory.
$(BUILD)/bin/pgbalancer: | $(SERVER_COMMAND)
$(SERVER_COMMAND): src/failover/pgbalancer-server
	$(call say,COPY,$@)install -D -m 755 $< $@

# Under this name the program takes pgbouncer's place.
$(BUILD)/bin/pgbouncer: | $(BUILD)/bin/pgbalancer
	$(call say,LINK,$@)ln -sf pgbalancer $@

$(BUILD)/bin/pgbalancer: $(BUILD)/obj/src/cli/main.o
$(BUILD)/bin/bctl: $(BUILD)/obj/src/bctl/main.o
$(PROGRAMS): $(LIBRARY) $(BUILD)/obj/commit.o
	@mkdir -p $(@D)
	$(call say,LINK,$@)$(link) -o $@ $(filter %.o,$^) $(filter %.a,$^) $(PACKAGE_LIBS)

# objects.list changes when a source or a static file is removed, so that the archive is rebuilt without it.
$(LIBRARY): $(LIBRARY_OBJECTS) $(BUILD)/objects.list
	@rm -f $@
	$(call say,AR,$@)ar qcs $@ $(LIBRARY_OBJECTS)
$(BUILD)/objects.list: FORCE
	@mkdir -p $(@D)
	@echo '$(LIBRARY_OBJECTS) $(STATIC_FILES)' | cmp -s - $@ || echo '$(LIBRARY_OBJECTS) $(STATIC_FILES)' > $@
.PHONY: FORCE
FORCE:

# Only src/sql and its tests include libpg_query's headers, so another grammar compiles only these again.
$(filter $(BUILD)/obj/units/sql%,$(LIBRARY_OBJECTS)) $(BUILD)/training/sql.o $(BUILD)/obj/units/test/unit/sql.o \
    $(patsubst %.cpp,$(BUILD)/obj/%.o,$(wildcard test/unit/sql/*.cpp)): $(BUILD)/grammar
$(BUILD)/grammar: FORCE
	@mkdir -p $(@D)
	@$(if $(grammar_directory),scripts/fetch-grammar $(grammar) $(grammar_directory))
	@echo $(grammar) | cmp -s - $@ $(grammar_directory:%=&& test ! %/version -nt $@) || echo $(grammar) > $@

$(BUILD)/obj/units/%.o: $(BUILD)/units/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$<)$(compile) $(profile_use) -iquote . $(dependency_flags) -c -o $@ $<
$(BUILD)/obj/src/%.o: src/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$<)$(compile) $(dependency_flags) -c -o $@ $<
$(BUILD)/obj/test/%.o: test/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$<)$(compile) $(test_flags) -Itest $(CMOCKA_CFLAGS) $(dependency_flags) -c -o $@ $<
$(BUILD)/obj/units/test/%.o: $(BUILD)/units/test/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$<)$(compile) $(test_flags) -iquote . -Itest $(CMOCKA_CFLAGS) $(dependency_flags) -c -o $@ $<
.SECONDEXPANSION:
$(BUILD)/units/test/%.cpp: scripts/test-program test/% $$(wildcard test/$$*/*_test.cpp)
	@mkdir -p $(@D)
	@scripts/test-program $@ $(filter %.cpp,$^)
# A unit test runs about once for each build, so optimization and full debug information would cost more time than they save.
$(BUILD)/obj/test/unit/%.o $(BUILD)/obj/test/simulation/%.o $(BUILD)/obj/units/test/%.o: test_flags = -O0 -g1
# The watchdog's simulations are the exception: optimized, they take a tenth of the time.
build/quick/obj/units/test/simulation/watchdog.o: test_flags = -O1 -g1
build/quick/obj/units/watchdog.o: compile_flags += -O1
build/quick/obj/units/watchdog-%.o: compile_flags += -O1
# No transaction runs through these folders, and -Os compiles them in half the time.
outside_workers := authenticator bctl cli failover health main restapi watchdog
small := $(if $(is_quick),,$(if $(filter -O2,$(CXXFLAGS)),-Os))
$(outside_workers:%=$(BUILD)/obj/units/%.o): compile_flags += $(small)
$(outside_workers:%=$(BUILD)/obj/units/%-%.o): compile_flags += $(small)
# To debug into the library, build with TEST_LDFLAGS=
TEST_LDFLAGS ?= -Wl,--strip-debug
# There are many tests, and gold links each in a third of the time.
gold := $(if $(SANITIZE),,$(if $(shell command -v ld.gold),-fuse-ld=gold))

# --enable-optimizations is profile-guided: src/child and src/sql are compiled twice. Between the two, a training program runs transactions
# and counts how often each branch is taken. Variant builds (BUILD=) skip this.
ifeq ($(BUILD)$(OPTIMIZATIONS),build1)
trained := child sql
trained_objects := $(trained:%=build/obj/units/%.o)
# g++ looks for a profile beside the object that it writes. The counts of a few functions may not add up, which is an error without
# -fprofile-correction.
$(trained_objects): profile_use = -w -fprofile-use -fprofile-partial-training -fprofile-correction
$(trained_objects): build/training/done
build/training/%.o: build/units/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$@)$(compile) -w -fprofile-generate -iquote . -MMD -MP -c -o $@ $<
# The training needs only the folders that a worker uses, so the others compile beside the second pass.
untrained := common config shm ipc authenticator pgclient
$(filter-out $(untrained:%=build/obj/units/%.o),$(filter build/obj/units/%,$(LIBRARY_OBJECTS))): | build/training/done
build/training/done: $(trained:%=build/training/%.o) build/obj/test/bench/training.o $(untrained:%=build/obj/units/%.o)
	$(call say,LINK,build/training/training)$(link) -fprofile-generate -o build/training/training $^ $(PACKAGE_LIBS)
	@rm -f build/training/*.gcda
	$(call say,TRAIN,build/training/training)build/training/training
	@cp build/training/*.gcda build/obj/units && touch $@
-include $(wildcard build/training/*.d)
endif

$(BUILD)/static_files.cpp: scripts/embed-files $(STATIC_FILES) $(BUILD)/objects.list
	@scripts/embed-files $(STATIC_FILES) > $@
# Replaces build_commit() of src/common/version.cpp.
$(BUILD)/commit.cpp: FORCE
	@mkdir -p $(@D)
	@echo "namespace pgbalancer { const char *build_commit() { return \"$$(scripts/version commit)\"; } }" > $@.new
	@cmp -s $@.new $@ && rm $@.new || mv $@.new $@
$(BUILD)/obj/static_files.o $(BUILD)/obj/commit.o: $(BUILD)/obj/%.o: $(BUILD)/%.cpp build/config.mk
	@mkdir -p $(@D)
	$(call say,CXX,$<)$(compile) -c -o $@ $<

link_test = $(call say,LINK,$@)mkdir -p $(@D) && $(link) $(gold) $(TEST_LDFLAGS) -o $@ $^ $(PACKAGE_LIBS) $(CMOCKA_LIBS)
$(BUILD)/test/%/all: $(BUILD)/obj/units/test/%.o $(BUILD)/obj/test/unit/main.o $(LIBRARY)
	$(link_test)
$(BUILD)/test/%_test: $(BUILD)/obj/test/%_test.o $(BUILD)/obj/test/unit/main.o $(LIBRARY)
	$(link_test)
$(BUILD)/test/postgres/%: $(BUILD)/obj/test/postgres/%.o $(LIBRARY)
	$(link_test)
$(BUILD)/test/fuzz/%: $(BUILD)/obj/test/fuzz/%.o $(LIBRARY)
	@mkdir -p $(@D)
	$(call say,LINK,$@)$(link) -fsanitize=fuzzer -o $@ $^ $(PACKAGE_LIBS)

.SECONDARY:
-include $(wildcard $(BUILD)/obj/units/*.d $(BUILD)/obj/*/*/*.d $(BUILD)/obj/*/*/*/*.d)
