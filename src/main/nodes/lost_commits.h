// lost_commits.h: says which commits an operator's command gives up: which server has them, and since when.
//
// The texts go into the question before the command, into its answer, and into the history. Nodes are named by index.
// Supervisor only.
#pragma once

#include "config/config.h"
#include "main/nodes/node_table.h"
#include "shm/shared_state.h"

#include <span>
#include <string>

namespace pgbalancer {

// Each of these returns an empty text if the command gives up no commit, as far as pgbalancer knows.
//
// `node` is declared the primary, although `holders` have a later history. They may include `node` itself, if that was
// set back to older data.
std::string loss_by_attach(const SharedState &shared, const NodeTable &table, int node, std::span<const int> holders);
// `node` is promoted while there is no primary; -1 = the most advanced standby.
std::string loss_by_promotion(const SharedState &shared, const NodeTable &table, const Config &config, int node,
                              bool force);
// `node` is overwritten with the primary's data.
std::string loss_by_recovery(const SharedState &shared, const NodeTable &table, int node);

// Says how much of the other site's WAL a standby cluster may lack. Never empty.
std::string loss_by_takeover(const SharedState &shared);
// Says what this site gives up when it follows another, by the primary's last answers. Never empty.
std::string loss_by_following(const SharedState &shared);

// Logs the loss, and adds it to the history.
void record_loss(SharedState &shared, int node, const std::string &loss);

} // namespace pgbalancer
