// other_site_watch.h: finds the primary of the site that a standby cluster follows, and samples its WAL position.
//
// The other site may admit only replication connections, so each of its servers is asked over one. If the site does not
// admit this machine at all, the standby leader's WAL receiver shows the position instead. An idle primary sends that
// receiver a message only after half of wal_receiver_timeout. PositionSampler owns this object.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/checks/address_book.h"
#include "health/replication/site_lag.h"
#include "pgclient/node_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <functional>
#include <list>
#include <string>

namespace pgbalancer {

class OtherSiteWatch {
  public:
    // Serves one value of standby_cluster. `on_news` is called when describe() may give other values.
    OtherSiteWatch(EventLoop &loop, SharedState &shared, const Config &config, std::function<void()> on_news);

    bool serves(const Config &config) const { return config.standby_cluster == as_nodes_.standby_cluster; }
    void configure(const Config &config);
    void on_period();

    // The query for the standby leader, or null if the primary itself answers. take_receipt() takes the result.
    const char *receipt_query() const;
    void take_receipt(const PGresult &answer);

    void take_node(int index, const PositionSample &sample) { lag_.take_node(index, sample); }
    void describe(int index, NodePosition &position) const;
    // True for a moment after the start. No node exceeds standby_cluster_max_lag meanwhile.
    bool awaits_first_answer() const;

  private:
    struct Answer {
        bool is_primary = false; // it takes writes, as the standby leader's target_session_attrs demands
        uint64_t system_identifier = 0;
        uint32_t timeline = 0;
        uint64_t lsn = 0; // 0 = the server does not answer
        int64_t asked_us = 0;
    };
    struct Server {
        Server(OtherSiteWatch &watch, int place);

        int index;
        NodeTarget target;
        NodeConnection connection;
        Answer answer;
        Forks forks;
        std::string error; // empty while the first attempt runs
        std::chrono::nanoseconds not_before{0};
    };
    using OnRow = std::function<void(const std::vector<std::string> &)>;

    void ask(Server &server);
    void run(Server &server, const std::string &command, size_t columns, OnRow on_row);
    void take_identity(Server &server, const Answer &answer);
    void fail(Server &server, const std::string &error, bool is_refusal);
    const Server *find_primary() const;
    bool was_primary(const Server &server) const;
    std::string_view find_error() const;
    void take_standbys();
    void conclude();
    void log_change(const OtherSiteState &before) const;

    EventLoop &loop_;
    SharedState &shared_;
    std::function<void()> on_news_;
    Config as_nodes_; // its backends are the other site's servers
    ServerLogin login_;
    AddressBook addresses_;
    std::list<Server> servers_;
    SiteLag lag_;
    OtherSiteState state_;
    int64_t began_us_;
    int64_t lost_us_ = 0;    // when the primary last stopped answering
    int64_t receipt_us_ = 0; // when the standby leader received its last message; 0 = it does not stream
    bool has_asked_leader_ = false;
};

} // namespace pgbalancer
