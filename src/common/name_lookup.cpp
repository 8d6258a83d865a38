#include "common/name_lookup.h"

#include <event2/dns.h>
#include <sys/stat.h>
#include <tuple>
#include <utility>

namespace pgbalancer {

bool NameLookup::File::has_changed() {
    struct stat now {};
    if (stat(path, &now) != 0) {
        now = {};
        now.st_size = -1;
    }
    const auto key = [](const File &file) {
        return std::make_tuple(file.device, file.inode, file.size, file.modified.tv_sec, file.modified.tv_nsec,
                               file.changed.tv_sec, file.changed.tv_nsec);
    };
    const File before = std::exchange(*this, {.path = path,
                                              .device = now.st_dev,
                                              .inode = now.st_ino,
                                              .size = now.st_size,
                                              .modified = now.st_mtim,
                                              .changed = now.st_ctim});
    return key(before) != key(*this);
}

NameLookup::~NameLookup() {
    if (dns_ != nullptr) {
        evdns_base_free(dns_, 0);
    }
}

evdns_base *NameLookup::current() {
    const bool is_new = dns_ == nullptr;
    if (is_new) {
        dns_ = evdns_base_new(loop_.raw(), 0);
    }
    if (dns_ == nullptr) {
        return nullptr;
    }
    if (servers_.has_changed() || is_new) {
        evdns_base_clear_nameservers_and_suspend(dns_);
        evdns_base_search_clear(dns_);
        // If the file is missing or names no server, the local name server is used, as in resolv.conf(5).
        evdns_base_resolv_conf_parse(dns_, DNS_OPTIONS_ALL & ~DNS_OPTION_HOSTSFILE, servers_.path);
        evdns_base_resume(dns_);
    }
    if (hosts_.has_changed() || is_new) {
        evdns_base_clear_host_addresses(dns_);
        evdns_base_load_hosts(dns_, hosts_.path);
    }
    return dns_;
}

} // namespace pgbalancer
