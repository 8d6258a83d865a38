#include "child/state/statements_here.h"

#include "common/random.h"

#include <utility>

namespace pgbalancer {

void StatementsHere::mean_something_else() {
    const uint64_t number = random_u64();
    own_meaning_ = std::make_unique<std::string>(1, '\0'); // no setting's name begins with a NUL
    own_meaning_->append(reinterpret_cast<const char *>(&number), sizeof number);
}

uint32_t StatementsHere::version_of(const ClientStatement &known) const {
    return !own_meaning_ || known.statement->settings() == *own_meaning_ ? known.version : 0;
}

StatementsHere::Need StatementsHere::need_of(const ClientStatement &known, There there) {
    // After a comparison, version 0 is enough, because the statement was just parsed for this use.
    const uint32_t enough = std::exchange(compared_, nullptr) == &*known.statement ? 0 : known.version;
    if (!there.exists || there.version < enough) {
        // If the client has seen no description, there is nothing to compare: it learns the columns with the result.
        return known.shape == 0 ? Need::parse : Need::parse_and_compare;
    }
    if (known.shape == 0 || known.shape == there.shape) {
        return Need::nothing;
    }
    return there.shape == 0 ? Need::compare : Need::refusal;
}

} // namespace pgbalancer
