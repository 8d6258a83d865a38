// MOVED
#include "sql/sequence_calls.h"
