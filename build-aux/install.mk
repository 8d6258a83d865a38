# install.mk: installs and removes the programs and their files. Included by the Makefile.

# The account of the service. postgres exists wherever PostgreSQL is installed from a package.
SERVICE_USER ?= postgres

# Pages that earlier versions have installed: in $(docdir) itself, or under names that are no longer used.
merged_pages := $(addsuffix .md,CLIENT_RULES INSTALLING LIFE_OF_A_QUERY LOGINS MOVING_IN NODES REST_API_FACES TLS)
# Pages that are now in doc/dev. A short page at each former path links there; a symbolic link would break their relative links.
moved_pages := $(addsuffix .md,DEPENDENCIES PROCESS_MODEL TESTING WORKER)
former_documentation := $(addprefix $(DESTDIR)$(docdir)/,$(notdir $(wildcard doc/*.md)) $(moved_pages) $(merged_pages) \
    $(merged_pages:%=doc/%))

# Units and drop-ins. debian/rules packages whatever is installed.
systemd_units := $(patsubst conf/%.in,%,$(wildcard conf/*.service.in conf/*.socket.in conf/*.d/*.conf.in))
fill_in = sed -e 's,@bindir@,$(bindir),g' -e 's,@sysconfdir@,$(sysconfdir),g' -e 's,@docdir@,$(docdir),g' \
    -e 's,@SERVICE_TYPE@,$(SERVICE_TYPE),g' -e 's,@SERVICE_USER@,$(SERVICE_USER),g'

.PHONY: install install-pgbouncer install-files uninstall
install: all install-files
	install -d $(DESTDIR)$(bindir)
	install -m 755 $(PROGRAMS) $(SERVER_COMMAND) $(DESTDIR)$(bindir)

pgbouncer_link = $(DESTDIR)$(bindir)/pgbouncer
is_own_link = test "$$(readlink $(pgbouncer_link))" = pgbalancer
install-pgbouncer: install
	@$(is_own_link) || ln -sT pgbalancer $(pgbouncer_link) || { echo "remove the other pgbouncer first"; exit 1; }

install-files:
	rm -f $(former_documentation)
	install -d $(DESTDIR)$(sysconfdir)/pgbalancer $(DESTDIR)$(docdir)/doc/dev $(DESTDIR)$(systemdsystemunitdir) \
	    $(DESTDIR)$(mandir)/man1 $(DESTDIR)$(mandir)/man5 $(DESTDIR)$(mandir)/man8 $(DESTDIR)$(datadir)/bash-completion/completions \
	    $(DESTDIR)$(datadir)/pgbalancer/prometheus $(DESTDIR)$(datadir)/pgbalancer/grafana \
	    $(DESTDIR)$(datadir)/pgbalancer/container
	install -m 644 conf/pgbalancer.conf.sample $(DESTDIR)$(sysconfdir)/pgbalancer
	install -m 755 $(wildcard conf/*_command.sample) $(DESTDIR)$(sysconfdir)/pgbalancer
	install -m 644 README.md NEWS.md CONTRIBUTING.md LICENSE $(DESTDIR)$(docdir)
	install -m 644 $(wildcard doc/*.md doc/*.png doc/*.svg) $(DESTDIR)$(docdir)/doc
	install -m 644 $(wildcard doc/dev/*.md) $(DESTDIR)$(docdir)/doc/dev
	for page in $(moved_pages); do \
	    echo "See [dev/$$page](dev/$$page)." > $(BUILD)/$$page && install -m 644 $(BUILD)/$$page $(DESTDIR)$(docdir)/doc || exit 1; done
	install -m 644 doc/bctl.1 $(DESTDIR)$(mandir)/man1
	install -m 644 doc/pgbalancer.conf.5 $(DESTDIR)$(mandir)/man5
	install -m 644 doc/pgbalancer.8 doc/pgbalancer-server.8 $(DESTDIR)$(mandir)/man8
	for command in pgbalancer bctl; do \
	    install -m 644 conf/$$command.bash-completion $(DESTDIR)$(datadir)/bash-completion/completions/$$command || exit 1; done
	install -m 644 conf/prometheus/prometheus.yml conf/prometheus/pgbalancer.rules.yml $(DESTDIR)$(datadir)/pgbalancer/prometheus
	install -m 644 conf/grafana/pgbalancer.json $(DESTDIR)$(datadir)/pgbalancer/grafana
	install -m 644 $(wildcard conf/container/*.yaml) $(DESTDIR)$(datadir)/pgbalancer/container
	cd conf && for file in container/chart/*.* container/chart/templates/*; do \
	    install -D -m 644 $$file $(abspath $(DESTDIR)$(datadir))/pgbalancer/$$file || exit 1; done
	$(fill_in) conf/pgbalancer.init.in > $(BUILD)/pgbalancer.init
	install -m 755 $(BUILD)/pgbalancer.init $(DESTDIR)$(docdir)
	for unit in $(systemd_units); do \
	    $(fill_in) conf/$$unit.in > $(BUILD)/unit && install -D -m 644 $(BUILD)/unit $(DESTDIR)$(systemdsystemunitdir)/$$unit || exit 1; done

# Removes the files that install would write, and directories of pgbalancer's own that are empty then.
uninstall:
	@rm -rf $(BUILD)/installed
	@$(MAKE) install-files DESTDIR=$(abspath $(BUILD))/installed >/dev/null
	@if $(is_own_link); then rm -v $(pgbouncer_link); fi
	rm -f $(addprefix $(DESTDIR)$(bindir)/,$(notdir $(PROGRAMS) $(SERVER_COMMAND))) $(former_documentation)
	@cd $(BUILD)/installed && find . -type f -printf '%P\n' | while read -r file; do rm -fv "$(DESTDIR)/$$file"; done
	@cd $(BUILD)/installed && find . -depth -type d -path '*/pgbalancer*' -printf '%P\n' | \
	    while read -r directory; do rmdir "$(DESTDIR)/$$directory" 2>/dev/null || true; done
	@rm -rf $(BUILD)/installed
