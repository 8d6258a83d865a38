/* A PAM module that does what its arguments say, one after the other:
 *
 *   password=TEXT   what the next questions are to be answered with
 *   asks, shows     a question whose answer is not, or is, to be seen on a screen
 *   says=TEXT       what is wrong
 *   from=TEXT       refuses others
 *   user=TEXT       corrects the user's name
 *   hangs           for good
 *   result=NUMBER   the outcome, of pam_acct_mgmt
 */
#include <security/pam_ext.h>
#include <security/pam_modules.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *value(const char *argument, const char *name) {
    const size_t length = strlen(name);
    return strncmp(argument, name, length) == 0 ? argument + length : NULL;
}

int pam_sm_authenticate(pam_handle_t *pam, int flags, int count, const char **arguments) {
    const char *password = "";
    (void)flags;
    for (int i = 0; i < count; i++) {
        const char *text = NULL;
        if ((text = value(arguments[i], "password=")) != NULL) {
            password = text;
        } else if ((text = value(arguments[i], "says=")) != NULL) {
            pam_error(pam, "%s", text);
        } else if ((text = value(arguments[i], "from=")) != NULL) {
            const void *host = NULL;
            if (pam_get_item(pam, PAM_RHOST, &host) != PAM_SUCCESS || host == NULL || strcmp(host, text) != 0) {
                return PAM_PERM_DENIED;
            }
        } else if ((text = value(arguments[i], "user=")) != NULL) {
            pam_set_item(pam, PAM_USER, text);
        } else if (strcmp(arguments[i], "hangs") == 0) {
            for (;;) {
                pause();
            }
        } else {
            char *answer = NULL;
            const int style = strcmp(arguments[i], "shows") == 0 ? PAM_PROMPT_ECHO_ON : PAM_PROMPT_ECHO_OFF;
            if (pam_prompt(pam, style, &answer, "What is it?") != PAM_SUCCESS) {
                return PAM_CONV_ERR;
            }
            const int right = answer != NULL && strcmp(answer, password) == 0;
            free(answer);
            if (!right) {
                return PAM_AUTH_ERR;
            }
        }
    }
    return PAM_SUCCESS;
}

int pam_sm_acct_mgmt(pam_handle_t *pam, int flags, int count, const char **arguments) {
    const char *result = count > 0 ? value(arguments[0], "result=") : NULL;
    (void)pam;
    (void)flags;
    return result != NULL ? atoi(result) : PAM_SUCCESS;
}

int pam_sm_setcred(pam_handle_t *pam, int flags, int count, const char **arguments) {
    (void)pam;
    (void)flags;
    (void)count;
    (void)arguments;
    return PAM_SUCCESS;
}
