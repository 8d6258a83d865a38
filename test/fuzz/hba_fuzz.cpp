// pool_hba: any file is either read or refused with a reason, and no rule lets in those it does not name.
#include "child/login/hba.h"
#include "support/same_file.h"

#include <cstdlib>

namespace {

using namespace pgbalancer;
using test::SameFile;

void meet(const HbaRules &rules, const HbaRequest &request) {
    const auto [rule, match] = rules.decide(request);
    if ((rule == nullptr) != (match == HbaMatch::no)) {
        abort();
    }
    if (rule == nullptr || rule->method == HbaMethod::reject) {
        if (hba_refusal(request, rule).sqlstate != "28000") {
            abort();
        }
        return;
    }
    using Connection = HbaRule::Connection;
    const bool local = rule->connection == Connection::local;
    if (rule->match(request) != match || local != request.address.is_local_socket() ||
        (rule->connection == Connection::hostssl && !request.tls) ||
        (rule->connection == Connection::hostnossl && request.tls) || rule->connection == Connection::hostgssenc) {
        abort();
    }
}

} // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const std::string_view text(reinterpret_cast<const char *>(data), size);
    const auto four = PeerAddress::from_text("10.1.2.3");
    const auto six = PeerAddress::from_text("2001:db8::1");
    const std::vector<AddressRange> interfaces = {{*four, *PeerAddress::from_text("255.255.255.0")}};
    FileProblems problems;
    SameFile files(text);
    const auto rules = HbaRules::parse(text, "f", files, interfaces, problems);
    if (rules.has_value() != problems.errors.empty()) {
        abort();
    }
    if (rules) {
        for (const PeerAddress &address : {PeerAddress{}, *four, *six}) {
            for (const Replication replication : {Replication::none, Replication::physical, Replication::logical}) {
                meet(*rules, {address, "d", "u", replication, false});
                meet(*rules, {address, "u", "u", replication, true});
            }
        }
    }
    return 0;
}
