// without_x25519.c: an OpenSSL provider with all algorithms of the default provider except X25519, as in FIPS mode.
#include <openssl/core_dispatch.h>
#include <openssl/crypto.h>
#include <openssl/provider.h>
#include <stdlib.h>
#include <string.h>

static OSSL_PROVIDER *complete;

static const OSSL_ALGORITHM *list_algorithms(void *context, int operation, int *no_cache) {
    static OSSL_ALGORITHM *lists[OSSL_OP__HIGHEST + 1];
    const OSSL_ALGORITHM *all = OSSL_PROVIDER_query_operation(complete, operation, no_cache);
    if (all && !lists[operation]) {
        size_t count = 0;
        while (all[count].algorithm_names) {
            count++;
        }
        OSSL_ALGORITHM *next = lists[operation] = calloc(count + 1, sizeof *all);
        for (size_t i = 0; i < count; i++) {
            if (!strstr(all[i].algorithm_names, "X25519")) {
                *next++ = all[i];
            }
        }
    }
    return lists[operation];
}

// OpenSSL drops each TLS group whose algorithm is missing.
static int list_capabilities(void *context, const char *name, OSSL_CALLBACK *callback, void *argument) {
    return OSSL_PROVIDER_get_capabilities(complete, name, callback, argument);
}

int OSSL_provider_init(const OSSL_CORE_HANDLE *core, const OSSL_DISPATCH *in, const OSSL_DISPATCH **out,
                       void **context) {
    static const OSSL_DISPATCH functions[] = {{OSSL_FUNC_PROVIDER_QUERY_OPERATION, (void (*)(void))list_algorithms},
                                              {OSSL_FUNC_PROVIDER_GET_CAPABILITIES, (void (*)(void))list_capabilities},
                                              {0, NULL}};
    complete = OSSL_PROVIDER_load(OSSL_LIB_CTX_new(), "default");
    *out = functions;
    *context = OSSL_PROVIDER_get0_provider_ctx(complete);
    return complete != NULL;
}
