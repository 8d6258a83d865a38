// model_engine.h: a small consensus engine in simulated time, with the liberties and the limits of the real
// one (consensus.h, raft_engine.h): what is built on it meets every order of events
// that Raft allows.
#pragma once

#include "watchdog/consensus/consensus.h"
#include "watchdog/mandate/peer_heartbeat.h"

#include <algorithm>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <string>
#include <vector>

namespace pgbalancer::test {

struct ModelEntry {
    uint64_t term = 0;
    enum class Kind : uint8_t { command, barrier, members } kind = Kind::barrier;
    std::string command = {};
    std::vector<Consensus::Member> members = {};
};

struct ModelDisk {
    uint64_t term = 0;
    uint64_t vote = 0;
    std::vector<ModelEntry> log; // entry i has index i + 1
};

struct ModelMessage {
    enum class Kind : uint8_t { append, appended, ask_vote, vote, stand_now } kind = Kind::append;
    uint64_t from = 0;
    uint64_t term = 0;
    bool trial = false;    // would you vote for me?
    bool by_order = false; // the leader wants it
    bool yes = false;
    uint64_t last_index = 0;
    uint64_t last_term = 0;
    uint64_t commit = 0;
    std::vector<ModelEntry> entries = {}; // behind last_index
};

class ModelEngine final : public Consensus {
  public:
    class World {
      public:
        virtual int64_t now_us() const = 0; // of this machine
        virtual void send(uint64_t to, ModelMessage message) = 0;
        virtual void later(std::function<void()> call) = 0; // never when the process has ended
        virtual std::mt19937_64 &chance() = 0;

      protected:
        ~World() = default;
    };

    ModelEngine(World &world, ModelDisk &disk, uint64_t self, int64_t timeout_us, Observer &observer)
        : world_(world), disk_(disk), self_(self), timeout_us_(timeout_us), observer_(observer) {}

    Status bootstrap() override {
        disk_.log.push_back({.term = 1,
                             .kind = ModelEntry::Kind::members,
                             .command = {},
                             .members = {{.id = self_, .address = member_address(self_), .votes = true}}});
        disk_.term = 1;
        return Ok{};
    }
    Status continue_alone() override {
        disk_.log.push_back({.term = ++disk_.term,
                             .kind = ModelEntry::Kind::members,
                             .command = {},
                             .members = {{.id = self_, .address = member_address(self_), .votes = true}}});
        return Ok{};
    }
    Status start() override {
        for (uint64_t i = 0; i < disk_.log.size(); i++) {
            last_command_ = disk_.log[i].kind == ModelEntry::Kind::command ? i + 1 : last_command_;
        }
        restart_timer();
        if (voters() == 1 && votes(self_)) {
            stand(false);
        }
        return Ok{};
    }
    void stop(std::function<void()> done) override { done(); }

    Role role() const override { return role_; }
    uint64_t term() const override { return disk_.term; }
    uint64_t leader() const override { return leader_; }
    std::vector<Member> members() const override {
        for (auto entry = disk_.log.rbegin(); entry != disk_.log.rend(); ++entry) {
            if (entry->kind == ModelEntry::Kind::members) {
                return entry->members;
            }
        }
        return {};
    }
    uint64_t last_command_at_start() const override { return last_command_; }
    uint64_t useless_appends() const override { return useless_; }
    void abstain(int64_t until_us) override { abstains_until_us_ = std::max(abstains_until_us_, until_us); }
    void succeed_itself(uint64_t term) override {
        if (role_ == Role::follower && leader_ == 0) {
            on_message({.kind = ModelMessage::Kind::stand_now, .from = self_, .term = term});
        }
    }

    void propose(std::string_view command, Done done) override {
        submit({.term = 0, .kind = ModelEntry::Kind::command, .command = std::string(command), .members = {}},
               std::move(done));
    }
    void confirm(Done done) override { submit({}, std::move(done)); }
    void add(const Member &member, Done done) override {
        auto changed = members();
        std::erase_if(changed, [&](const Member &one) { return one.id == member.id; });
        changed.push_back(member);
        heard_us_[member.id] = world_.now_us(); // C-Raft gives the vote only to a member that has just caught up
        change(std::move(changed), std::move(done));
    }
    void retire(uint64_t id, Done done) override {
        auto changed = members();
        for (Member &one : changed) {
            one.votes = one.votes && one.id != id;
        }
        change(std::move(changed), std::move(done));
    }
    void remove(uint64_t id, Done done) override {
        auto changed = members();
        std::erase_if(changed, [id](const Member &one) { return one.id == id; });
        change(std::move(changed), std::move(done));
    }
    void transfer(uint64_t id, Done done) override {
        if (role_ != Role::leader || !votes(id) || transferred_) {
            answer(std::move(done), Outcome::refused);
            return;
        }
        transferred_ = std::move(done);
        transfer_ends_us_ = world_.now_us() + timeout_us_;
        transfer_to_ = id;
        replicate();
    }

    void tick() {
        const int64_t now = world_.now_us();
        if (role_ == Role::leader) {
            if (now - replicated_us_ >= timeout_us_ / 10) {
                replicate();
            }
            if (transferred_ && now >= transfer_ends_us_) {
                answer(std::exchange(transferred_, nullptr), Outcome::refused);
            }
            // Who reaches no majority steps down.
            int heard = 1;
            for (const Member &member : members()) {
                heard += member.votes && member.id != self_ && now - heard_us_[member.id] < timeout_us_ ? 1 : 0;
            }
            if (heard < majority() && now - elected_us_ > timeout_us_) {
                follow(disk_.term, 0);
            }
        } else if (now >= abstains_until_us_ && now >= timer_us_ && votes(self_)) {
            stand(false);
        } else if (role_ == Role::candidate && by_order_ && now - asked_us_ >= timeout_us_ / 10) {
            send_requests(); // as RaftIoGuard::ask_for_votes_again()
        }
    }

    void on_message(const ModelMessage &message) {
        using Kind = ModelMessage::Kind;
        const bool abstains = world_.now_us() < abstains_until_us_;
        switch (message.kind) {
        case Kind::ask_vote:
            if ((!abstains && leader_ == 0 && role_ != Role::leader) || message.by_order) {
                grant_if_current(message);
            }
            break;
        case Kind::vote:
            if (!abstains || by_order_) {
                count(message);
            }
            break;
        case Kind::append: append(message); break;
        case Kind::appended: on_appended(message); break;
        case Kind::stand_now:
            if (message.term == disk_.term && votes(self_)) {
                by_order_ = true;
                stand(true);
            }
            break;
        }
    }

  private:
    int voters() const {
        const auto all = members();
        return static_cast<int>(std::ranges::count(all, true, &Member::votes));
    }
    int majority() const { return voters() / 2 + 1; }
    bool votes(uint64_t id) const {
        const auto all = members();
        return std::ranges::any_of(all, [id](const Member &one) { return one.id == id && one.votes; });
    }
    uint64_t last_index() const { return disk_.log.size(); }
    uint64_t term_at(uint64_t index) const { return index == 0 ? 0 : disk_.log[index - 1].term; }

    void restart_timer() {
        timer_us_ = world_.now_us() + timeout_us_ +
                    static_cast<int64_t>(world_.chance()() % static_cast<uint64_t>(timeout_us_));
    }
    void answer(Done done, Outcome outcome) {
        world_.later([done = std::move(done), outcome] { done(outcome); });
    }

    void follow(uint64_t term, uint64_t leader) {
        if (role_ == Role::leader) {
            for (auto &[index, done] : waiting_) {
                answer(std::move(done), Outcome::unknown);
            }
            waiting_.clear();
            if (transferred_) {
                answer(std::exchange(transferred_, nullptr), Outcome::committed);
            }
        }
        if (term > disk_.term) {
            disk_.term = term;
            disk_.vote = 0;
        }
        role_ = Role::follower;
        leader_ = leader;
        by_order_ = false;
        observer_.on_change();
    }

    void stand(bool by_order) {
        restart_timer();
        leader_ = 0;
        role_ = Role::candidate;
        trial_ = !by_order && voters() > 1;
        by_order_ = by_order;
        ask();
    }
    void ask() {
        yes_ = {self_};
        if (!trial_) {
            disk_.term++;
            disk_.vote = self_;
        }
        observer_.on_change();
        send_requests();
        win_if_chosen();
    }
    void send_requests() {
        asked_us_ = world_.now_us();
        for (const Member &member : members()) {
            if (member.votes && member.id != self_) {
                world_.send(member.id, {.kind = ModelMessage::Kind::ask_vote,
                                        .from = self_,
                                        .term = disk_.term + (trial_ ? 1 : 0),
                                        .trial = trial_,
                                        .by_order = by_order_,
                                        .last_index = last_index(),
                                        .last_term = term_at(last_index())});
            }
        }
    }
    void grant_if_current(const ModelMessage &message) {
        if (message.term < disk_.term) {
            return;
        }
        const bool newer = message.last_term != term_at(last_index()) ? message.last_term > term_at(last_index())
                                                                      : message.last_index >= last_index();
        if (!message.trial) {
            if (message.term > disk_.term) {
                follow(message.term, role_ == Role::follower ? leader_ : 0); // as C-Raft: see Consensus::leader()
            }
            if (!newer || (disk_.vote != 0 && disk_.vote != message.from)) {
                return;
            }
            disk_.vote = message.from;
            restart_timer();
        } else if (!newer) {
            return;
        }
        world_.send(message.from, {.kind = ModelMessage::Kind::vote,
                                   .from = self_,
                                   .term = message.term,
                                   .trial = message.trial,
                                   .yes = true});
    }
    void count(const ModelMessage &message) {
        if (role_ != Role::candidate || message.trial != trial_ || message.term != disk_.term + (trial_ ? 1 : 0)) {
            return;
        }
        if (!std::ranges::contains(yes_, message.from)) {
            yes_.push_back(message.from);
        }
        win_if_chosen();
    }
    void win_if_chosen() {
        if (static_cast<int>(yes_.size()) < majority()) {
            return;
        }
        if (trial_) {
            trial_ = false;
            ask();
            return;
        }
        role_ = Role::leader;
        leader_ = self_;
        by_order_ = false;
        elected_us_ = world_.now_us();
        heard_us_.clear();
        next_.clear();
        match_.clear();
        waiting_.clear();
        submit({}, [](Outcome) {}); // so that what came before can be committed
        observer_.on_change();
    }

    void change(std::vector<Member> changed, Done done) {
        for (uint64_t i = commit_; i < last_index(); i++) {
            if (disk_.log[i].kind == ModelEntry::Kind::members) {
                answer(std::move(done), Outcome::refused);
                return;
            }
        }
        submit({.term = 0, .kind = ModelEntry::Kind::members, .command = {}, .members = std::move(changed)},
               std::move(done));
        observer_.on_change();
    }
    void submit(ModelEntry entry, Done done) {
        if (role_ != Role::leader || transferred_) {
            answer(std::move(done), Outcome::refused);
            return;
        }
        entry.term = disk_.term;
        disk_.log.push_back(std::move(entry));
        waiting_[last_index()] = std::move(done);
        replicate();
        commit_what_is_everywhere();
    }
    void replicate() {
        replicated_us_ = world_.now_us();
        for (const Member &member : members()) {
            if (member.id == self_ || !member.votes) {
                continue;
            }
            const uint64_t next = next_.contains(member.id) ? next_[member.id] : last_index();
            ModelMessage message{.kind = ModelMessage::Kind::append,
                                 .from = self_,
                                 .term = disk_.term,
                                 .last_index = next,
                                 .last_term = term_at(next),
                                 .commit = commit_};
            message.entries.assign(disk_.log.begin() + static_cast<long>(next), disk_.log.end());
            world_.send(member.id, std::move(message));
            if (member.id == transfer_to_ && transferred_ && match_[member.id] == last_index()) {
                world_.send(member.id, {.kind = ModelMessage::Kind::stand_now, .from = self_, .term = disk_.term});
            }
        }
    }
    void append(const ModelMessage &message) {
        ModelMessage reply{.kind = ModelMessage::Kind::appended, .from = self_, .term = disk_.term, .yes = false};
        if (message.term >= disk_.term) {
            if (message.term > disk_.term || leader_ != message.from) {
                follow(message.term, message.from);
            }
            restart_timer();
            reply.term = disk_.term;
            if (message.last_index <= last_index() && term_at(message.last_index) == message.last_term) {
                uint64_t index = message.last_index;
                bool changed = false;
                for (const ModelEntry &entry : message.entries) {
                    index++;
                    if (index <= last_index() && term_at(index) != entry.term) {
                        disk_.log.resize(index - 1);
                    }
                    if (index > last_index()) {
                        disk_.log.push_back(entry);
                        changed = changed || entry.kind == ModelEntry::Kind::members;
                    }
                }
                reply.yes = true;
                reply.last_index = index;
                commit(std::min(message.commit, index));
                if (changed) {
                    observer_.on_change();
                }
            } else {
                reply.last_index = std::min(last_index(), message.last_index > 0 ? message.last_index - 1 : 0);
            }
        }
        useless_ = reply.yes ? 0 : useless_ + 1;
        world_.send(message.from, reply);
    }
    void on_appended(const ModelMessage &message) {
        if (message.term > disk_.term) {
            follow(message.term, 0);
            return;
        }
        if (role_ != Role::leader || message.term != disk_.term) {
            return;
        }
        heard_us_[message.from] = world_.now_us();
        if (!message.yes && message.last_index < match_[message.from]) {
            return; // as C-Raft: what a member has acknowledged is not sent again
        }
        next_[message.from] = message.last_index;
        if (message.yes) {
            match_[message.from] = std::max(match_[message.from], message.last_index);
            commit_what_is_everywhere();
        }
        if (message.last_index < last_index()) {
            replicate();
        }
    }
    void commit_what_is_everywhere() {
        for (uint64_t index = last_index(); index > commit_ && term_at(index) == disk_.term; index--) {
            int have = votes(self_) ? 1 : 0;
            for (const Member &member : members()) {
                have += member.votes && member.id != self_ && match_[member.id] >= index ? 1 : 0;
            }
            if (have >= majority()) {
                commit(index);
                return;
            }
        }
    }
    void commit(uint64_t index) {
        while (commit_ < index) {
            commit_++;
            const ModelEntry entry = disk_.log[commit_ - 1];
            std::optional<Done> done;
            if (const auto found = waiting_.find(commit_); found != waiting_.end()) {
                done = std::move(found->second);
                waiting_.erase(found);
            }
            world_.later([this, entry, done, at = commit_] {
                if (entry.kind == ModelEntry::Kind::command) {
                    observer_.on_command(at, entry.command);
                }
                if (done) {
                    (*done)(Outcome::committed);
                }
            });
        }
    }

    World &world_;
    ModelDisk &disk_;
    uint64_t self_;
    int64_t timeout_us_;
    Observer &observer_;

    Role role_ = Role::follower;
    uint64_t leader_ = 0;
    uint64_t last_command_ = 0;
    uint64_t useless_ = 0;
    uint64_t commit_ = 0;
    int64_t timer_us_ = 0;
    int64_t asked_us_ = 0;
    int64_t abstains_until_us_ = 0;
    bool trial_ = false;
    bool by_order_ = false;
    std::vector<uint64_t> yes_;

    int64_t elected_us_ = 0;
    int64_t replicated_us_ = 0;
    std::map<uint64_t, int64_t> heard_us_;
    std::map<uint64_t, uint64_t> next_; // the follower has everything up to here, as far as is known
    std::map<uint64_t, uint64_t> match_;
    std::map<uint64_t, Done> waiting_;
    uint64_t transfer_to_ = 0;
    int64_t transfer_ends_us_ = 0;
    Done transferred_;
};

} // namespace pgbalancer::test
