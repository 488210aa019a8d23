"""The screens that `:NAME` opens: a file or a folder for each subject."""
