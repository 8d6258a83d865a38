// MOVED
#include "sql/statement_text.h"
