"""AWS KMS with CloudHSM: key stores, their keys, and the import of keys from an HSM."""
