"""What all views share: base screens, navigation, the prompt, the menu, and the running of commands and fixes."""
