// MOVED
#include "child/session/deferred_transaction.h"
