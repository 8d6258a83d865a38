// dynamic_config.h: the one document that Patroni keeps for all members, for those who go on using it.
//
// Some of its keys are parameters of pgbalancer, or its maintenance: these are shown as they are in force, whoever has
// set them. The others are kept and given back. The document is a file of its own in work_dir, read and written when it
// is asked for.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "restapi/http/json.h"

#include <optional>
#include <string>

namespace pgbalancer {

// What was kept; where there is nothing yet, what scripts count on that read Patroni's.
Result<Json> load_dynamic_config(const Config &config);
Status save_dynamic_config(const Config &config, const Json &document);

// ---- Pure ----

// Whatever is null in the patch goes; objects are patched in turn, everything else is replaced.
Json patched(const Json &document, const Json &patch);

// With what is in force in place of what was kept.
Json with_values_in_force(const Json &document, const Config &config, bool in_maintenance);

// As a caller is shown it: with a mask in place of passwords, and of commands unless the caller is an administrator.
Json with_masks(const Json &document, Viewer viewer);
// A client that reads the document and writes it back sends masks. They stand for what `kept` has in their place.
Json without_masks(const Json &document, const Json &kept);

// What the supervisor must be asked for so that this document is in force.
struct DynamicChanges {
    std::string lines; // of the configuration; empty: none changes
    std::optional<bool> maintenance;
};
// Error: a value that cannot be.
Result<DynamicChanges> changes_for(const Json &document, const Config &config, bool in_maintenance);

} // namespace pgbalancer
