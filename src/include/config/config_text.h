// config_text.h: the form in which processes pass a configuration to each other: the texts of several files, and the
// index that the supervisor has assigned to each node. Pure.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct Config;

struct ConfigText {
    std::string file;      // the main configuration file
    std::string overrides; // see overrides.h
    std::string members;   // see members.h
    // The node number at each index, -1 = none; if empty, the loading process assigns the indexes.
    std::vector<int> places;
    int own_number = -1;        // pgbalancer_node_id, if it does not come from the main file
    std::string variables = {}; // see config_variables.h
    std::string keys = {};      // see private_keys.h

    // joined() makes one text with zero bytes between the parts; split() reverses that.
    std::string joined() const;
    static ConfigText split(std::string_view text);
};

// Returns the node number at each index of a running configuration; -1 for a removed node.
std::vector<int> places_of(const Config &config);

} // namespace pgbalancer
