#include "common/dns.h"

#include "common/clock.h"
#include "common/files.h"
#include "common/text.h"

#include <algorithm>
#include <cstring>
#include <event2/dns.h>
#include <event2/util.h>
#include <iterator>
#include <netdb.h>
#include <netinet/in.h>
#include <sys/stat.h>
#include <tuple>

namespace pgbalancer {

bool DnsClient::File::has_changed() {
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

DnsClient::~DnsClient() {
    for (const Lookup &lookup : lookups_) {
        if (lookup.ticket != nullptr) {
            lookup.ticket->lookup_ = nullptr;
        }
    }
    if (dns_ != nullptr) {
        evdns_base_free(dns_, 0);
    }
}

bool DnsClient::refresh() {
    const bool is_new = dns_ == nullptr;
    if (is_new) {
        dns_ = evdns_base_new(loop_.raw(), 0);
    }
    if (dns_ == nullptr) {
        return false;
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
    return true;
}

DnsClient::Lookup &DnsClient::add_lookup() {
    Lookup &lookup = lookups_.emplace_front();
    lookup.client = this;
    lookup.position = lookups_.begin();
    return lookup;
}

DnsClient::Lookup DnsClient::remove_lookup(void *lookup) {
    Lookup removed = std::move(*static_cast<Lookup *>(lookup));
    removed.client->lookups_.erase(removed.position);
    if (removed.ticket != nullptr) {
        removed.ticket->lookup_ = nullptr;
    }
    return removed;
}

bool DnsClient::resolve(const std::string &host, uint16_t port, int family, std::function<void(const Addresses &)> done,
                        ResolverTicket *ticket) {
    if (!refresh()) {
        return false;
    }
    evutil_addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = port == 0 ? 0 : EVUTIL_AI_NUMERICSERV;
    hints.ai_family = family;
    Lookup &lookup = add_lookup();
    lookup.on_addresses = std::move(done);
    if (ticket != nullptr) {
        ticket->cancel();
        ticket->lookup_ = &lookup;
        lookup.ticket = ticket;
    }
    const std::string service = std::to_string(port);
    // A null result means that on_addresses() has already run, and has freed the lookup.
    if (auto *request = evdns_getaddrinfo(dns_, host.c_str(), port == 0 ? nullptr : service.c_str(), &hints,
                                          &on_addresses, &lookup)) {
        lookup.request = request;
    }
    return true;
}

void DnsClient::on_addresses(int result, addrinfo *list, void *lookup) noexcept {
    std::vector<ResolvedAddress> found;
    for (const addrinfo *info = result == 0 ? list : nullptr; info != nullptr; info = info->ai_next) {
        if (info->ai_addrlen <= sizeof(sockaddr_storage)) {
            found.push_back({.size = info->ai_addrlen});
            memcpy(&found.back().storage, info->ai_addr, info->ai_addrlen);
        }
    }
    if (list != nullptr) {
        evutil_freeaddrinfo(list);
    }
    if (const Lookup finished = remove_lookup(lookup); finished.on_addresses) {
        finished.on_addresses(found.empty() ? Addresses(Error{evutil_gai_strerror(result)}) : std::move(found));
    }
}

bool DnsClient::means_no_such_name(const Error &error) {
    return error.message == evutil_gai_strerror(EVUTIL_EAI_NONAME);
}

void ResolverTicket::cancel() {
    if (DnsClient::Lookup *lookup = std::exchange(lookup_, nullptr)) {
        lookup->ticket = nullptr;
        lookup->on_addresses = nullptr;
        if (lookup->request != nullptr) {
            evdns_getaddrinfo_cancel(lookup->request); // libevent still calls back, with EVUTIL_EAI_CANCEL
        }
    }
}

void DnsClient::resolve_reverse(const PeerAddress &address, std::function<void(std::string)> done) {
    Lookup &lookup = add_lookup();
    lookup.on_name = std::move(done);
    const bool usable = refresh();
    evdns_request *request = nullptr;
    if (usable && address.family == PeerAddress::Family::ipv4) {
        in_addr in{};
        memcpy(&in, address.bytes.data(), sizeof in);
        request = evdns_base_resolve_reverse(dns_, &in, 0, &on_name, &lookup);
    } else if (usable && address.family == PeerAddress::Family::ipv6) {
        in6_addr in6{};
        memcpy(&in6, address.bytes.data(), sizeof in6);
        request = evdns_base_resolve_reverse_ipv6(dns_, &in6, 0, &on_name, &lookup);
    }
    if (request == nullptr) {
        remove_lookup(&lookup).on_name({});
    }
}

void DnsClient::on_name(int result, char type, int count, int, void *names, void *lookup) noexcept {
    const bool found = result == DNS_ERR_NONE && type == DNS_PTR && count > 0;
    remove_lookup(lookup).on_name(found ? *static_cast<char **>(names) : "");
}

// ---- PolledLookup ----

PolledLookup::PolledLookup(const std::string &host) {
    const auto done = [this](const DnsClient::Addresses &found) {
        if (found) {
            std::ranges::transform(*found, std::back_inserter(found_), &ResolvedAddress::host);
        }
        ended_ = true;
    };
    if (!dns_.resolve(host, 0, AF_UNSPEC, done, &ticket_)) {
        ended_ = true;
    }
}

// libevent frees a pending lookup only when it calls back.
PolledLookup::~PolledLookup() {
    ticket_.cancel();
    loop_.turn_without_waiting();
}

const std::vector<PeerAddress> *PolledLookup::addresses() {
    if (!ended_) {
        loop_.turn_without_waiting();
    }
    return ended_ ? &found_ : nullptr;
}

// ---- HostNames ----

namespace {

constexpr size_t kMaxHostsBytes = 1024 * 1024;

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
        std::string_view line = take_until(text, '\n');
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
    if (entries_.size() >= kMaxEntries) {
        std::erase_if(entries_,
                      [now](const auto &entry) { return !entry.second.pending && entry.second.until <= now; });
    }
    const auto [position, is_new] = entries_.try_emplace(Key{address.family, address.bytes}, Entry{.address = address});
    Entry &entry = position->second;
    if (is_new || (!entry.pending && entry.until <= now)) {
        entry.pending = true;
        look_up(entry); // may finish at once
    }
    return entry.pending ? nullptr : &entry.name;
}

void HostNames::look_up(Entry &entry) {
    const auto hosts = read_edited_file("/etc/hosts", kMaxHostsBytes);
    if (std::string name = hosts ? name_in_hosts(hosts->text.view(), entry.address) : std::string(); !name.empty()) {
        confirm(entry, std::move(name));
        return;
    }
    dns_.resolve_reverse(entry.address, [this, &entry](std::string name) {
        if (name.empty()) {
            answer(entry, false);
        } else {
            confirm(entry, std::move(name));
        }
    });
}

// Checks that the name resolves back to the entry's address.
void HostNames::confirm(Entry &entry, std::string name) {
    entry.name = std::move(name);
    const auto done = [this, &entry](const DnsClient::Addresses &found) {
        answer(entry, found && std::ranges::count(*found, entry.address, &ResolvedAddress::host) > 0);
    };
    if (!dns_.resolve(entry.name, 0, entry.address.family == PeerAddress::Family::ipv4 ? AF_INET : AF_INET6, done)) {
        answer(entry, false);
    }
}

void HostNames::answer(Entry &entry, bool confirmed) {
    if (!confirmed) {
        entry.name.clear();
    }
    entry.pending = false;
    entry.until = monotonic_now() + kCacheTime;
    listener_.on_host_name(entry.address, entry.name);
}

} // namespace pgbalancer
