// MOVED
#include "sql/catalog_facts.h"
