// MOVED
#include "child/state/statement_text.h"
