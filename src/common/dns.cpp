#include "common/dns.h"

#include "common/clock.h"
#include "common/edited_file.h"

#include <algorithm>
#include <cstring>
#include <event2/dns.h>
#include <event2/util.h>
#include <netdb.h>
#include <netinet/in.h>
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

namespace {

constexpr size_t kMostHostsBytes = 1024 * 1024;

// Removes the next word, and the blanks before it, from `line`. Returns the word.
std::string_view take_word(std::string_view &line) {
    constexpr std::string_view kBlanks = " \t\r";
    line.remove_prefix(std::min(line.find_first_not_of(kBlanks), line.size()));
    const std::string_view word = line.substr(0, line.find_first_of(kBlanks));
    line.remove_prefix(word.size());
    return word;
}

} // namespace

std::string name_in_hosts(std::string_view text, const PeerAddress &address) {
    while (!text.empty()) {
        std::string_view line = text.substr(0, text.find('\n'));
        text.remove_prefix(std::min(line.size() + 1, text.size()));
        line = line.substr(0, line.find('#'));
        const std::string_view first = take_word(line);
        const std::string_view name = take_word(line);
        if (!name.empty() && PeerAddress::from_text(first) == address) {
            return std::string(name);
        }
    }
    return {};
}

const std::string *HostNames::find(const PeerAddress &address) {
    const auto now = monotonic_now();
    if (entries_.size() >= kMost) {
        std::erase_if(entries_, [now](const auto &entry) { return !entry.second.asked && entry.second.until <= now; });
    }
    const auto [place, is_new] =
        entries_.try_emplace(Key{address.family, address.bytes}, Entry{.owner = this, .address = address});
    Entry &entry = place->second;
    if (is_new || (!entry.asked && entry.until <= now)) {
        entry.asked = true;
        look_up(entry); // may finish at once
    }
    return entry.asked ? nullptr : &entry.name;
}

void HostNames::look_up(Entry &entry) {
    const auto hosts = read_edited_file("/etc/hosts", kMostHostsBytes);
    if (std::string name = hosts ? name_in_hosts(hosts->text.view(), entry.address) : std::string(); !name.empty()) {
        confirm(entry, std::move(name));
        return;
    }
    evdns_base *dns = lookup_.current();
    evdns_request *request = nullptr;
    if (dns != nullptr && entry.address.family == PeerAddress::Family::ipv4) {
        in_addr in{};
        memcpy(&in, entry.address.bytes.data(), sizeof in);
        request = evdns_base_resolve_reverse(dns, &in, 0, &on_pointer, &entry);
    } else if (dns != nullptr && entry.address.family == PeerAddress::Family::ipv6) {
        in6_addr in6{};
        memcpy(&in6, entry.address.bytes.data(), sizeof in6);
        request = evdns_base_resolve_reverse_ipv6(dns, &in6, 0, &on_pointer, &entry);
    }
    if (request == nullptr) {
        answer(entry, false);
    }
}

void HostNames::on_pointer(int result, char type, int count, int, void *names, void *opaque) noexcept {
    Entry &entry = *static_cast<Entry *>(opaque);
    if (result == DNS_ERR_NONE && type == DNS_PTR && count > 0) {
        entry.owner->confirm(entry, *static_cast<char **>(names));
    } else {
        entry.owner->answer(entry, false);
    }
}

void HostNames::confirm(Entry &entry, std::string name) {
    entry.name = std::move(name);
    evdns_base *dns = lookup_.current();
    if (dns == nullptr) {
        answer(entry, false);
        return;
    }
    evutil_addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_family = entry.address.family == PeerAddress::Family::ipv4 ? AF_INET : AF_INET6;
    evdns_getaddrinfo(dns, entry.name.c_str(), nullptr, &hints, &on_addresses, &entry);
}

void HostNames::on_addresses(int result, addrinfo *list, void *opaque) noexcept {
    Entry &entry = *static_cast<Entry *>(opaque);
    bool found = false;
    for (const addrinfo *at = result == 0 ? list : nullptr; at != nullptr && !found; at = at->ai_next) {
        found = PeerAddress::from_sockaddr(at->ai_addr, static_cast<socklen_t>(at->ai_addrlen)) == entry.address;
    }
    if (list != nullptr) {
        evutil_freeaddrinfo(list);
    }
    entry.owner->answer(entry, found);
}

void HostNames::answer(Entry &entry, bool confirmed) {
    if (!confirmed) {
        entry.name.clear();
    }
    entry.asked = false;
    entry.until = monotonic_now() + kKeep;
    asker_.on_host_name(entry.address, entry.name);
}

} // namespace pgbalancer
