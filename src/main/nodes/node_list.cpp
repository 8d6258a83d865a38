#include "main/nodes/node_list.h"

#include "common/clock.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

NodeRecord new_node(const BackendConfig &backend) {
    NodeRecord node;
    node.published.id = backend.id;
    node.published.port = backend.port;
    node.published.hostname.set(backend.hostname);
    node.published.last_status_change_us = wall_now_us();
    node.configured_weight = backend.weight;
    return node;
}

} // namespace

std::string NodeRecord::address() const { return fmt::format("{}:{}", published.hostname.view(), published.port); }

int NodeList::configured_node_count() const {
    return static_cast<int>(std::ranges::count_if(nodes, [](const NodeRecord &node) { return !node.removed; }));
}

std::vector<int> NodeList::assign(const Config &config) {
    std::vector<int> reused;
    for (int i = 0; const BackendConfig &backend : config.backends) {
        if (i == size()) {
            nodes.push_back(new_node(backend));
        } else if (at(i).removed != backend.removed) {
            // The node was added again or removed. In both cases, forget what was known about it.
            const NodeRecord before = std::exchange(at(i), new_node(backend));
            at(i).published.epoch = before.published.epoch;
            at(i).published.status = before.published.status;
            at(i).role_set_us = wall_now_us();
            if (!backend.removed && at(i).address() != before.address()) {
                reused.push_back(i);
            }
        }
        at(i++).removed = backend.removed;
    }
    return reused;
}

int NodeList::find_id(NodeNumber id) const {
    const auto found =
        std::ranges::find_if(nodes, [id](const NodeRecord &node) { return node.published.id == id && !node.removed; });
    return found == nodes.end() ? -1 : static_cast<int>(found - nodes.begin());
}

int NodeList::find(const SavedNode &node) const {
    const auto is_there = [&](int index) {
        return index >= 0 && !at(index).removed && at(index).published.port == node.port &&
               at(index).published.hostname.view() == node.hostname;
    };
    if (const int index = find_id(node.id); is_there(index)) {
        return index;
    }
    for (int index = 0; index < size(); index++) {
        if (is_there(index)) {
            return index;
        }
    }
    return -1;
}

int NodeList::present_index(int index) const {
    const NodeSnapshot &node = at(index).published;
    const int found = find({.id = node.id, .hostname = std::string(node.hostname.view()), .port = node.port});
    return found < 0 ? index : found;
}

NodeNumber NodeList::own_number(NodeNumber number, std::span<const SavedNode> other) const {
    const auto node = std::ranges::find(other, number, &SavedNode::id);
    if (node == other.end()) {
        return number;
    }
    if (const int index = find(*node); index >= 0) {
        return id(index);
    }
    const auto has_the_number = [this, number](const SavedNode &known) { return id(find(known)) == number; };
    return std::ranges::any_of(other, has_the_number) ? kNoNodeNumber : number;
}

void NodeList::renumber(AcceptedHistory &history, std::span<const SavedNode> other) const {
    history.writer = own_number(history.writer, other);
    history.promotion.node = own_number(history.promotion.node, other);
    for (GivenUpTail &tail : history.given_up) {
        tail.writer = own_number(tail.writer, other);
    }
}

} // namespace pgbalancer
