// MOVED
#include "sql/classifier.h"
