// dynamic_config.h: Patroni's dynamic configuration, one JSON document for all members, kept for tools that use it.
//
// Some keys map to pgbalancer's parameters, its maintenance mode or the servers (server_keys.h); these show the values
// in force, however they were set. All other keys are only stored and returned. The document is a file in work_dir,
// which is read or written for each request.
#pragma once

#include "common/json.h"
#include "common/result.h"
#include "config/config.h"
#include "config/config_loader.h"

#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// Returns the stored document. If there is none yet, returns the defaults that scripts for Patroni expect.
Result<Json> load_dynamic_config(const Config &config);
Status save_dynamic_config(const Config &config, const Json &document);
// Earlier releases only stored the keys for synchronous replication, slots and PostgreSQL's parameters. An update does
// not apply them.
void log_keys_not_in_force(const Config &config);

// ---- Pure ----

// Applies a patch: null removes a key, objects are patched recursively, and any other value replaces the old one.
Json patched(const Json &document, const Json &patch);

// Returns the document with the values in force in place of the stored ones.
Json with_values_in_force(const Json &document, const Config &config, bool in_maintenance);

// Returns the document with passwords masked. Commands are also masked unless the viewer is an administrator.
Json with_masks(const Json &document, Viewer viewer);
// Replaces masks with the values in `stored`. A client that reads the document and writes it back sends masks.
Json without_masks(const Json &document, const Json &stored);

// The changes that the supervisor must make to put a document into force.
struct DynamicChanges {
    std::string lines; // configuration lines; empty if no parameter changes
    std::optional<bool> maintenance;
};
// Returns an error if the document has an invalid value.
Result<DynamicChanges> changes_for(const Json &document, const Config &config, bool in_maintenance);

// Returns a sentence for each changed key that has no effect, or another than in Patroni. Leaves out PostgreSQL's
// parameters, because only the servers can tell.
std::vector<std::string> warnings_about_change(const Json &before, const Json &after);
// Returns a sentence for each value that seems to be in force, but is not.
std::vector<std::string> warnings_about_document(const Json &document, const Config &config);

} // namespace pgbalancer
