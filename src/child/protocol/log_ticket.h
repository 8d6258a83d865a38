// MOVED
#include "child/protocol/pooler_settings.h"
