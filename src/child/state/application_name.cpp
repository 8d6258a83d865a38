#include "child/state/application_name.h"

#include "child/protocol/client_encoding.h"
#include "common/host_port.h"
#include "common/typed_text.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr std::string_view kSetting = "application_name";
constexpr std::string_view kUnnamed = "app";
constexpr size_t kMaxShownBytes = 63; // NAMEDATALEN - 1

bool is_plain(char c) { return c >= ' ' && c <= '~'; }

// Returns the highest server version of all nodes, or 0 if no health check has logged in yet.
int server_version(const SharedState &shared) {
    int version = 0;
    for (int node = 0; node < shared.node_count(); node++) {
        NodeObservation seen;
        if (shared.read_observation(node, seen)) {
            version = std::max(version, seen.server_version);
        }
    }
    return version;
}

std::string in_ascii(std::string_view name, int version) {
    constexpr int kFirstWithEscapes = 160000;
    constexpr std::string_view kDigits = "0123456789abcdef";
    std::string out;
    for (const char c : name) {
        const auto byte = static_cast<unsigned char>(c);
        if (is_ascii(c)) {
            out += c;
        } else if (version < kFirstWithEscapes) {
            out += '?';
        } else {
            out += {'\\', 'x', kDigits[byte >> 4U], kDigits[byte & 0xfU]};
        }
    }
    return out;
}

} // namespace

void clean_application_name(ParameterSet::Entries &settings, const SharedState &shared) {
    for (ParameterSet::Entry &entry : settings) {
        if (entry.name != kSetting || std::ranges::all_of(entry.value, is_ascii)) {
            continue;
        }
        const std::string name = setting_in_statement(entry.value).value;
        const int version = server_version(shared);
        const std::string clean = in_ascii(name, version);
        // Leave a long UTF-8 name to the server, which shortens the name before it replaces bytes.
        if (!is_utf8(name) || (version != 0 && (clean.size() <= kMaxShownBytes || clean.size() == name.size()))) {
            entry.value = setting_statement(kSetting, clean);
        }
    }
}

std::string name_with_host(std::string_view name, const PeerSocket &client) {
    const PeerAddress &address = client.address;
    const std::string host =
        " - " + (address.is_local_socket() ? address.text() : host_and_port(address.text(), client.port));
    std::string out(name.substr(0, kMaxShownBytes - host.size()));
    std::ranges::replace_if(
        out, [](char c) { return !is_plain(c); }, '?');
    return out + host;
}

void add_host(ParameterSet::Entries &settings, const PeerSocket &client) {
    std::string name(kUnnamed);
    for (const ParameterSet::Entry &entry : settings) {
        if (entry.name == kSetting) {
            name = setting_in_statement(entry.value).value; // the last one counts
        }
    }
    settings.push_back({std::string(kSetting), setting_statement(kSetting, name_with_host(name, client))});
}

ParameterSetRef without_application_name(const ParameterSetRef &settings) {
    return settings->table().with(*settings, kSetting, {});
}

ParameterSetRef with_name_of(const ParameterSetRef &told, const ParameterSetRef &settings) {
    const std::string *statement = settings->find(kSetting);
    if (!told || statement == nullptr) {
        return {};
    }
    const std::string name = setting_in_statement(*statement).value;
    const bool is_told_so = name.size() <= kMaxShownBytes && std::ranges::all_of(name, is_plain);
    return is_told_so ? told->table().with(*told, kSetting, name) : ParameterSetRef();
}

} // namespace pgbalancer
