#include "child/hba_verdict.h"

#include "child/login/auth_hba.h"
#include "common/event_loop.h"
#include "common/host_names.h"
#include "pgclient/role_members_question.h"

#include <optional>

namespace pgbalancer {

namespace {

class OneHostName final : HostNames::Asker {
  public:
    std::string of(const PeerAddress &address) {
        const std::string *known = names_.find(address);
        if (known != nullptr) {
            return *known;
        }
        while (!answer_ && loop_.turn()) {
        }
        return answer_.value_or("");
    }

  private:
    void on_host_name(const PeerAddress &, const std::string &name) override { answer_ = name; }

    EventLoop loop_;
    HostNames names_{loop_, *this};
    std::optional<std::string> answer_;
};

} // namespace

Result<HbaVerdict> judge_by_hba(const Config &config, const ImaginedClient &client) {
    FileProblems problems;
    const auto rules = HbaRules::load(config, problems);
    if (!rules) {
        std::string all;
        for (const std::string &error : problems.errors) {
            all += (all.empty() ? "" : "\n") + error;
        }
        return Error{std::move(all)};
    }
    HbaRequest request{.address = client.address,
                       .database = client.database,
                       .user = client.user,
                       .replication = client.replication ? Replication::physical : Replication::none,
                       .tls = client.tls};
    std::string host_name;
    RoleMembers members;
    for (;;) {
        const auto [rule, match] = rules->decide(request);
        if (match == HbaMatch::needs_host_name) {
            host_name = OneHostName().of(client.address);
            request.host_name = &host_name;
        } else if (match == HbaMatch::needs_members) {
            auto answer = ask_role_members(config);
            if (!answer) {
                return Error{rule->place() + ": could not read role memberships: " + answer.error().message};
            }
            members = std::move(*answer);
            request.members = &members;
        } else if (rule == nullptr) {
            return HbaVerdict{};
        } else {
            return HbaVerdict{.place = rule->place(),
                              .text = rule->text,
                              .method = std::string(to_string(rule->method)),
                              .refused = rule->method == HbaMethod::reject};
        }
    }
}

} // namespace pgbalancer
